package running

// Go calls fn in a new goroutine. The channel gets its result, whether or not the test waits for it.
func Go[T any](fn func() T) <-chan T {
	result := make(chan T, 1)

	go func() { result <- fn() }()

	return result
}
