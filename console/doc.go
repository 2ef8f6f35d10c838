// Package console is a web interface for an inbox. It shows consumers and their backlogs, dead letters grouped by
// error, the history of each event, and the state of the upkeep. Authorized users can requeue, edit, discard, cancel
// and erase events, and pause consumers.
//
// [New] returns a [net/http.Handler] to mount in a service, and the command `inbox console` serves it for any database.
// Pages are rendered on the server and use no scripts.
package console
