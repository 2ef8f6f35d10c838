package running

import (
	"errors"
	"flag"
	"strconv"
	"sync"
)

// SetParallel sets how many tests run at a time, unless the flag -parallel is given or this was called before. Call it in
// TestMain. Tests that mostly wait for servers can be more than there are processors.
func SetParallel(n int) {
	flag.Parse()

	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })

	if !given {
		if err := flag.Set("test.parallel", strconv.Itoa(n)); err != nil {
			panic(err)
		}
	}
}

// Concurrently calls fn with the numbers from 0 to n-1, each in its own goroutine, and returns the joined errors.
func Concurrently(n int, fn func(i int) error) error {
	var all sync.WaitGroup

	errs := make([]error, n)
	for i := range n {
		all.Go(func() { errs[i] = fn(i) })
	}

	all.Wait()

	return errors.Join(errs...)
}
