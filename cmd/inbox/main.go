// Command inbox inspects and maintains the inbox of a Watermill service: it shows events and their history, edits,
// requeues and discards dead letters, and deletes old events. `inbox help` lists its commands; the page [Command line]
// has examples.
//
// [Command line]: https://github.com/watermill-inbox/inbox/blob/main/docs/tools.md#the-command-line
package main

import (
	_ "gocloud.dev/blob/azureblob"
	_ "gocloud.dev/blob/fileblob"
	_ "gocloud.dev/blob/gcsblob"
	_ "gocloud.dev/blob/s3blob"

	"github.com/watermill-inbox/inbox/cmd/inbox/cli"
)

func main() { cli.Main() }
