package bypass

import (
	"runtime"
	"slices"
)

// Go has no storage per goroutine, and a goroutine's id costs tens of microseconds, which every event would pay. So a
// handler's number is written into its call stack, as one frame for each digit in base 4 and a final frame of start. The
// number is read back from the return addresses. Number 0 has no digits.

const base = 4

// frameFunc adds a frame to the stack, then the frames for rest, and then calls fn.
type frameFunc func(rest int, fn func() error) error

// callWithNumber calls fn with a number on the stack.
func callWithNumber(number int, fn func() error) error { return frameFor(number)(number/base, fn) }

// frameFor returns the function that stands for the last digit of number.
func frameFor(number int) frameFunc {
	if number == 0 {
		return start
	}

	return [base]frameFunc{digit0, digit1, digit2, digit3}[number%base]
}

//go:noinline
func digit0(rest int, fn func() error) error { return frameFor(rest)(rest/base, fn) }

//go:noinline
func digit1(rest int, fn func() error) error { return frameFor(rest)(rest/base, fn) }

//go:noinline
func digit2(rest int, fn func() error) error { return frameFor(rest)(rest/base, fn) }

//go:noinline
func digit3(rest int, fn func() error) error { return frameFor(rest)(rest/base, fn) }

//go:noinline
func start(_ int, fn func() error) error { return fn() }

// marks are the return addresses in start, in the functions of the digits, and in the runtime's functions that run
// deferred calls.
type marks struct {
	start   uintptr
	digits  [base]uintptr
	unwinds [2]uintptr // of a panic and of runtime.Goexit
}

// stackMarks is zero if the marks do not work with the linked runtime. No stack has a number then, so [Find] finds nothing.
var stackMarks = learnMarks()

func learnMarks() (m marks) {
	const allDigits = 3*base*base*base + 2*base*base + 1*base + 0 // the stack has start, 3, 2, 1 and 0, innermost first

	_ = callWithNumber(allDigits, func() error {
		var stack [1 + base]uintptr

		runtime.Callers(2, stack[:]) // without Callers and this function

		m = marks{start: stack[0], digits: [base]uintptr{stack[4], stack[3], stack[2], stack[1]}}

		return nil
	})

	m.unwinds = [2]uintptr{unwindMark(func() { panic("probe") }), unwindMark(runtime.Goexit)}

	const probe = 1*base*base*base + 0*base*base + 3*base + 2

	_ = callWithNumber(probe, func() error {
		if numbers, _ := m.numbersOnStack(); !slices.Equal(numbers, []int{probe}) {
			m = marks{}
		}

		return nil
	})

	return m
}

// unwindMark returns the address from which the runtime runs deferred calls after abort.
func unwindMark(abort func()) uintptr {
	mark := make(chan uintptr)

	go func() {
		defer func() {
			var caller [1]uintptr

			runtime.Callers(2, caller[:]) // without Callers and this function

			_ = recover()
			mark <- caller[0]
		}()

		abort()
	}()

	return <-mark
}

// numbersOnStack returns the numbers of the calling goroutine, innermost first. The first of them, up to current, belong
// to calls that are certainly running. The frames of the other calls may be left over: a panic keeps all frames on the
// stack until the deferred function that recovers has returned.
func (m *marks) numbersOnStack() (numbers []int, current int) {
	var (
		stack     [128]uintptr
		unwinding bool
	)

	for skip, n := 0, len(stack); n == len(stack); skip += n {
		n = runtime.Callers(skip, stack[:])

		for _, address := range stack[:n] {
			if address == m.start {
				numbers = append(numbers, 0)
			} else if digit, last := slices.Index(m.digits[:], address), len(numbers)-1; digit >= 0 && last >= 0 {
				numbers[last] = numbers[last]*base + digit
			}

			if unwinding = unwinding || slices.Contains(m.unwinds[:], address); !unwinding {
				current = len(numbers)
			}
		}
	}

	return numbers, current
}
