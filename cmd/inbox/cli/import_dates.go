package cli

import (
	"regexp"
	"strconv"
	"time"

	"github.com/watermill-inbox/inbox/internal/bridge"
)

// timeColumn matches the normalized names of timestamps that every finished event has, such as processed_at but not
// failed_at.
var timeColumn = regexp.MustCompile(`^(date)?(processed|handled|consumed|completed|finished|received|created|` +
	`inserted|updated|occurred|seen|)` +
	`(at|on|date|time|datetime|timestamp|ts|)(utc)?$`)

func isTimeColumn(name string) bool {
	return name != "" && timeColumn.MatchString(bridge.FoldName(name))
}

// firstRealYear follows the last year in which a common clock begins, which is PostgreSQL's 2000.
const firstRealYear = 2001

// isRealDate reports whether a cell has a date on which an event can have been handled. Programs write "never" as the
// first or the last date that they know, such as 1753, 1900, 1970 or 9999, so only recent years count.
func isRealDate(cell string) bool {
	year := yearOf(cell)
	lastYear := time.Now().Add(day).Year() // another time zone may be in the next year already

	return firstRealYear <= year && year <= lastYear
}

var (
	// unixTime matches seconds, milliseconds, microseconds or nanoseconds since 1970, and captures the seconds.
	unixTime = regexp.MustCompile(`^(1\d{9})(\d{3}){0,3}([.,]\d+)?$`)
	// dayNumber matches a spreadsheet's days since its day 0, and captures the whole days.
	dayNumber = regexp.MustCompile(`^(\d{5})([.,]\d+)?$`)
	// shortYear matches a date such as 5/1/25 or 01-MAY-25, and captures the year. It leaves out 00 to 09, because the
	// year 1 looks the same.
	shortYear = regexp.MustCompile(`^[0-3]?\d[-/.](?:\d\d?|\pL{3})[-/.]([1-9]\d)\b`)
	fullYear  = regexp.MustCompile(`\d{4}`)
)

// yearOf returns the year of a date in any common format, or 0.
func yearOf(cell string) int {
	if match := unixTime.FindStringSubmatch(cell); match != nil {
		seconds, _ := strconv.ParseInt(match[1], 10, 64) // the pattern admits only digits

		return time.Unix(seconds, 0).Year()
	}

	if match := dayNumber.FindStringSubmatch(cell); match != nil {
		days, _ := strconv.Atoi(match[1])

		return time.Date(1899, time.December, 30+days, 0, 0, 0, 0, time.UTC).Year()
	}

	digits := fullYear.FindString(cell)
	if match := shortYear.FindStringSubmatch(cell); match != nil {
		digits = "20" + match[1]
	}

	year, _ := strconv.Atoi(digits) // 0 if the cell has no year

	return year
}
