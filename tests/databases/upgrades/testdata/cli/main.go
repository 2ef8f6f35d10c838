// Command cli is the inbox program without the bucket drivers, whose cloud SDKs take minutes to compile.
package main

import "github.com/watermill-inbox/inbox/cmd/inbox/cli"

func main() { cli.Main() }
