package bypass

import (
	"runtime"
	"slices"
)

// Go has no storage per goroutine, and a goroutine's id costs tens of microseconds, which every event would pay. So a
// handler's number is written into its call stack, as one frame for each digit in base 4 and a final frame of start.
// The number is read back from the return addresses. Number 0 has no digits.
//
// For example, 6 is 12 in base 4. callWithNumber(6, fn) calls digit2, which leads to digit1, then to start, and then to
// fn. numbersOnStack walks outwards from fn: start begins a number, and the digits 1 and 2 follow. learnMarks finds out
// once which return address belongs to which of these functions.

const base = 4

// callWithNumber calls fn with a number on the stack. All calls are direct, so that fn needs no allocation.
func callWithNumber(number int, fn func() error) error {
	digit := number % base
	rest := number / base

	switch {
	case number == 0:
		return start(fn)
	case digit == 0:
		return digit0(rest, fn)
	case digit == 1:
		return digit1(rest, fn)
	case digit == 2:
		return digit2(rest, fn)
	default:
		return digit3(rest, fn)
	}
}

//go:noinline
func digit0(rest int, fn func() error) error { return callWithNumber(rest, fn) }

//go:noinline
func digit1(rest int, fn func() error) error { return callWithNumber(rest, fn) }

//go:noinline
func digit2(rest int, fn func() error) error { return callWithNumber(rest, fn) }

//go:noinline
func digit3(rest int, fn func() error) error { return callWithNumber(rest, fn) }

//go:noinline
func start(fn func() error) error { return fn() }

// marks are the return addresses in start, in the functions of the digits, and in the runtime's functions that run
// deferred calls.
type marks struct {
	start   uintptr
	digits  [base]uintptr
	unwinds [2]uintptr // the callers of deferred functions during a panic and during runtime.Goexit
}

// stackMarks is zero if the marks do not work with the linked runtime. No stack has a number then, so [Find] finds
// nothing.
var stackMarks = learnMarks()

// learnMarks finds the return addresses by calling through all digits and reading its own stack. It then checks that
// another number can be read back, and returns the zero value if not.
func learnMarks() (m marks) {
	const allDigits = 3*base*base*base + 2*base*base + 1*base + 0 // the stack has start, 3, 2, 1 and 0, innermost first

	_ = callWithNumber(allDigits, func() error {
		var stack [1 + 2*base]uintptr // every other frame is callWithNumber

		runtime.Callers(2, stack[:]) // without Callers and this function

		m = marks{start: stack[0], digits: [base]uintptr{stack[8], stack[6], stack[4], stack[2]}}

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

// unwindMark returns the address from which the runtime runs deferred calls after abort, which panics or ends its
// goroutine.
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

// numbersOnStack returns the numbers of the calling goroutine, innermost first. The numbers in numbers[:current]
// belong to calls that are certainly running. The frames of the other calls may be left over: a panic keeps all frames
// on the stack until the deferred function that recovers has returned.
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
			} else if digit := slices.Index(m.digits[:], address); digit >= 0 && len(numbers) > 0 {
				last := len(numbers) - 1
				numbers[last] = numbers[last]*base + digit
			}

			unwinding = unwinding || slices.Contains(m.unwinds[:], address)
			if !unwinding {
				current = len(numbers)
			}
		}
	}

	return numbers, current
}
