package mysql

import (
	"fmt"
	"testing"
)

func TestCheckDriverNeedsTheStatusFlags(t *testing.T) {
	t.Parallel()

	for conn, wantWeakness := range map[any]bool{
		&struct{ status uint16 }{flagAutocommit}: false,
		&struct{ state uint16 }{flagAutocommit}:  true,
		&struct{ status string }{"idle"}:         true,
	} {
		if weakness := (Engine{}).CheckDriver(conn); (weakness != "") != wantWeakness {
			t.Errorf("%T: got the weakness %q", conn, weakness)
		}
	}
}

type (
	numberedError struct{ Number uint16 }
	renamedError  struct{ Code uint16 }
)

func (*numberedError) Error() string { return "numbered" }
func (*renamedError) Error() string  { return "renamed" }

func TestNumberReadsOnlyTheKnownField(t *testing.T) {
	t.Parallel()

	if n := errorNumber(fmt.Errorf("claiming: %w", &numberedError{duplicateKey})); n != duplicateKey {
		t.Errorf("got the number %d", n)
	}

	if n, ok := readNumber(&renamedError{duplicateKey}); ok {
		t.Errorf("read %d from another field", n)
	}
}
