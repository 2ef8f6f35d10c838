package inbox

// WithoutWarnings stands in for the option in releases whose warnings have no names. It silences nothing.
func WithoutWarnings(...string) Option { return optionFunc(func(*config) error { return nil }) }
