//go:build !linux || sharedservers

package servers

// CanStart is false in this build: tests use only the servers that the environment names.
const CanStart = false
