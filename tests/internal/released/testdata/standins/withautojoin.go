package inbox

// WithAutoJoin stands in for the option in releases that lack it. Nothing joins without its context.
func WithAutoJoin() Option { return optionFunc(func(*config) error { return nil }) }
