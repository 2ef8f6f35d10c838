package advice

var repeatedHandler = notice("repeated-handler",
	"Inbox repeats a handler with other settings, which repeats its remote calls",
	"Give each remote call an idempotency key, or make the call in inbox.Once.")
