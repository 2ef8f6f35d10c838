package console_test

import (
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox/console"
)

// redpanda console 610
func TestAPayloadIsShownWithItsInvalidBytes(t *testing.T) {
	t.Parallel()

	s := open(t, console.WithAuthorizePayloads(everybody))
	long := strings.Repeat("order ", 1000)

	for name, c := range map[string]struct{ payload, want string }{
		"protobuf-4500": {"\x08\x94\x23", `>\b\x94#</pre>`},
		"protobuf-4599": {"\x08\xf7\x23", `>\b\xf7#</pre>`},
		"only-invalid":  {"\xff\xfe\xfd", `>\xff\xfe\xfd</pre>`},
		"latin-1":       {long + "caf\xe9", long + `caf\xe9</pre>`},
		"json":          {"\"caf\xe9\"", `caf\xe9`},
		"binary":        {"\xff\xfe\xfd\xfc", "ff fe fd fc"},
	} {
		key := s.bury(t, name, c.payload)
		requireHas(t, s.page(t, "event?payload=1&id="+key.String()), c.want)
	}
}

func TestBytesCannotBeTakenForTheirEscapeSequences(t *testing.T) {
	t.Parallel()

	const note = "shown as escape sequences"

	s := open(t, console.WithAuthorizePayloads(everybody))
	show := func(id, payload string) string {
		return s.page(t, "event?payload=1&id="+s.bury(t, id, payload).String())
	}

	requireHas(t, show("bytes", "\x08\x96\x01"), `>\b\x96\x01</pre>`, note)
	requireHas(t, show("both", "\x08"+`\b`), `>\b\\b</pre>`, note)

	text := show("text", `\b\x96\x01`)
	requireHas(t, text, `>\b\x96\x01</pre>`)
	requireLacks(t, text, note)
}
