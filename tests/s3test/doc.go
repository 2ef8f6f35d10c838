// Package s3test tests the archive on a real S3 server. That is [Versity's gateway] on a folder, behind a proxy that makes it fail,
// hang, and die half-way. It is a module of its own for what that brings along; the server is built from its source by the first run.
//
// [Versity's gateway]: https://github.com/versity/versitygw
package s3test
