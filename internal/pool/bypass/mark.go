package bypass

import "runtime"

// Go has no storage per goroutine, and a goroutine's id costs tens of microseconds, which every event would pay. So a
// handler's number is written into its call stack, as one call of zero or one for each bit, and read from the return addresses.

// callWithNumber calls fn with a positive number on the stack.
//
//go:noinline
func callWithNumber(number int, fn func() error) error {
	switch {
	case number == 0:
		return start(fn)
	case number%2 == 0:
		return zero(number/2, fn)
	default:
		return one(number/2, fn)
	}
}

//go:noinline
func zero(rest int, fn func() error) error { return callWithNumber(rest, fn) }

//go:noinline
func one(rest int, fn func() error) error { return callWithNumber(rest, fn) }

//go:noinline
func start(fn func() error) error { return fn() }

// The return addresses in start, one and zero.
var startMark, oneMark, zeroMark = func() (_, _, _ uintptr) {
	var stack [5]uintptr // start, callWithNumber, one, callWithNumber, zero

	_ = callWithNumber(0b10, func() error {
		runtime.Callers(2, stack[:]) // without Callers and this function

		return nil
	})

	return stack[0], stack[2], stack[4]
}()

// numbersOnStack returns the numbers of the calling goroutine, innermost first.
func numbersOnStack() (numbers []int) {
	var stack [128]uintptr

	for skip, n := 0, len(stack); n == len(stack); skip += n {
		n = runtime.Callers(skip, stack[:])

		for _, address := range stack[:n] {
			switch last := len(numbers) - 1; address {
			case startMark:
				numbers = append(numbers, 0)
			case zeroMark:
				numbers[last] *= 2
			case oneMark:
				numbers[last] = numbers[last]*2 + 1
			}
		}
	}

	return numbers
}
