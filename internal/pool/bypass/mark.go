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
// fn. readStack walks outwards from fn: start begins a number, and the digits 1 and 2 follow. learnMarks finds out
// once which return address belongs to which of these functions.
//
// A panic keeps all frames on the stack while deferred functions run, also those of a handler that has ended and whose
// number another handler may have. So the handler's end continues the panic in the function leave, whose frame cancels
// the next number further out.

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

//go:noinline
func leave(fn func()) { fn() }

// continueAbort is called by a deferred function after a numbered call has panicked with value, or, if value is nil, has
// ended its goroutine.
func continueAbort(value any) {
	leave(func() {
		if value != nil {
			panic(value)
		}

		runtime.Goexit()
	})
}

// marks are the return addresses in start, in the functions of the digits, and in leave.
type marks struct {
	start, leave uintptr
	digits       [base]uintptr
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

	leave(func() {
		var caller [1]uintptr

		runtime.Callers(2, caller[:])

		m.leave = caller[0]
	})

	if !m.survive(func() { panic("probe") }) || !m.survive(runtime.Goexit) {
		return marks{}
	}

	return m
}

// survive reports whether numbers can be read back, also while abort unwinds a nested call.
func (m *marks) survive(abort func()) (works bool) {
	const outer, inner = 1*base*base*base + 0*base*base + 3*base + 2, 1

	var inside, outside []int

	done := make(chan struct{})

	go func() {
		defer close(done)

		_ = callWithNumber(outer, func() error {
			defer func() {
				outside = m.readStack().numbers
				_ = recover()
			}()
			defer func() { continueAbort(recover()) }()

			return callWithNumber(inner, func() error {
				defer func() { inside = m.readStack().numbers }()

				abort()

				return nil
			})
		})
	}()

	<-done

	return slices.Equal(inside, []int{inner, outer}) && slices.Equal(outside, []int{outer})
}

// stack is what the calling goroutine's stack says.
type stack struct {
	numbers []int  // of the running calls, innermost first
	path    uint64 // a hash of the return addresses inside the innermost of these calls
}

func (m *marks) readStack() (s stack) {
	const prime = 1099511628211

	var (
		addresses [128]uintptr
		left      int  // how many of the next numbers belong to calls that have ended
		isRunning bool // the digits belong to the last of s.numbers
	)

	for skip, n := 0, len(addresses); n == len(addresses); skip += n {
		n = runtime.Callers(skip, addresses[:])

		for _, address := range addresses[:n] {
			switch digit := slices.Index(m.digits[:], address); {
			case address == m.leave:
				left++
			case address == m.start && left > 0:
				left--
				isRunning = false
			case address == m.start:
				s.numbers = append(s.numbers, 0)
				isRunning = true
			case digit >= 0 && isRunning:
				last := len(s.numbers) - 1
				s.numbers[last] = s.numbers[last]*base + digit
			case len(s.numbers) == 0:
				s.path = (s.path ^ uint64(address)) * prime
			}
		}
	}

	return s
}
