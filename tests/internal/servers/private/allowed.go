//go:build linux && !sharedservers

package private

// CanStart reports whether tests may start their own servers. Files with such tests have this file's build constraint.
const CanStart = true
