//go:build !linux || sharedservers

package private

// CanStart is false in this build: tests use only the servers that the environment names.
const CanStart = false
