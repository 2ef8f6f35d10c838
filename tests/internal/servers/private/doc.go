// Package private says whether tests may start their own servers. It is apart from package servers, which every suite imports,
// so that the build tag sharedservers does not make Go compile every suite again.
package private
