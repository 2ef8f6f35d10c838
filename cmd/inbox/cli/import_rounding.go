package cli

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// spreadsheetDigits is how many digits of a number a spreadsheet keeps. It replaces the others with zeros.
const spreadsheetDigits = 15

// rounding notices a file whose long numeric ids a spreadsheet has rounded. A real id may end in zeros too, so only the
// whole file can tell.
type rounding struct {
	rounded, exact int    // the long numbers that have only zeros after spreadsheetDigits, and the other long numbers
	zeros          int    // the total of these zeros
	example        string // the first rounded number
}

func (r *rounding) note(id string) {
	digits := strings.TrimLeft(id, "-0")
	isLongNumber := len(digits) > spreadsheetDigits && strings.Trim(digits, "0123456789") == ""

	switch {
	case !isLongNumber:
	case strings.Trim(digits[spreadsheetDigits:], "0") != "":
		r.exact++
	default:
		r.rounded++
		r.zeros += len(digits) - spreadsheetDigits
		r.example = cmp.Or(r.example, id)
	}
}

// check returns an error if most long numbers look rounded, and chance hardly explains their zeros.
func (r *rounding) check() error {
	const unlikelyZeros = 3 // one in a thousand

	if r.zeros < unlikelyZeros || r.rounded <= 2*r.exact {
		return nil
	}

	return fmt.Errorf("ids such as %s have only zeros after %d digits, as if a spreadsheet has rounded them: "+
		"export them again without a spreadsheet, or use --query; add --force if the ids are right",
		bridge.Printable(r.example), spreadsheetDigits)
}
