package bypass

import (
	"os"
	"regexp"
	"strings"
	"sync"
)

// author says who has written a source file.
type author uint8

const (
	userOrGenerator author = iota // the source is missing
	user
	generator
	dependency
)

var authors sync.Map // author by file

// generatedHeader is Go's convention for generated files, see https://go.dev/s/generatedcode.
var generatedHeader = regexp.MustCompile(`(?m)^// Code generated .* DO NOT EDIT\.\r?$`)

func authorOf(file string) author {
	known, ok := authors.Load(file)
	if !ok {
		known, _ = authors.LoadOrStore(file, findAuthor(file))
	}

	return known.(author)
}

func findAuthor(file string) author {
	if strings.Contains(file, "@v") || strings.Contains(file, "/vendor/") { // @v: the module cache
		return dependency
	}

	source, err := os.ReadFile(file) //nolint:gosec // the compiler has recorded the name
	if err != nil {
		return userOrGenerator
	}

	if header, _, _ := strings.Cut("\n"+string(source), "\npackage "); generatedHeader.MatchString(header) {
		return generator
	}

	return user
}
