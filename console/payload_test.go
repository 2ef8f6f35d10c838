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
