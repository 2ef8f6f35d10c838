package console

import (
	"html"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox"
)

func TestAnAlarmLinksToEachCause(t *testing.T) {
	t.Parallel()

	const processes = "consumer?name=a%26b#processes"

	var (
		backlog     = inbox.ConsumerStats{Consumer: "a&b", Received: 1, OldestUnprocessed: time.Hour}
		retries     = inbox.ConsumerStats{Consumer: "a&b", Waiting: 1}
		dead        = inbox.ConsumerStats{Consumer: "a&b", Dead: 1}
		blocked     = inbox.ConsumerStats{Consumer: "a&b", BlockedKeys: 1}
		unpublished = inbox.UnpublishedStats{Consumer: "a&b", Events: 1, Oldest: time.Hour}
	)

	for _, c := range []struct {
		state       inbox.HealthState
		eventID     string
		stored      inbox.ConsumerStats
		unpublished inbox.UnpublishedStats
		isLarge     bool
		want        []string
	}{
		{state: inbox.HealthDown, want: []string{processes}},
		{state: inbox.HealthUnready, want: []string{processes}},
		{state: inbox.HealthRestarting, want: []string{processes}},
		{state: inbox.HealthStalled, eventID: "e#1", want: []string{"event?id=e%231&consumer=a%26b"}},
		{state: inbox.HealthFailing, want: []string{"search?state=given-up&consumer=a%26b&scan=1"}},
		{state: inbox.HealthFailing, stored: dead, want: []string{"consumer?name=a%26b#errors"}},
		{state: inbox.HealthFailing, stored: dead, isLarge: true, want: []string{"search?state=dead&consumer=a%26b&scan=1"}},
		{state: inbox.HealthFailing, stored: retries, want: []string{"consumer?name=a%26b#errors"}},
		{state: inbox.HealthFailing, stored: retries, isLarge: true, want: []string{"events?state=waiting&consumer=a%26b"}},
		{state: inbox.HealthBehind, stored: backlog, want: []string{"events?consumer=a%26b"}},
		{state: inbox.HealthPaused, stored: backlog, want: []string{"events?consumer=a%26b"}},
		{state: inbox.HealthBehind, unpublished: unpublished, want: []string{"unpublished?consumer=a%26b"}},
		{
			state: inbox.HealthDown, stored: blocked, unpublished: unpublished,
			want: []string{processes, "blocked?consumer=a%26b", "unpublished?consumer=a%26b"},
		},
	} {
		var alarm strings.Builder

		health := inbox.ConsumerHealth{Consumer: "a&b", State: c.state, Cause: "it is broken", For: time.Hour, Alarm: true, EventID: c.eventID}
		summary := consumer{ConsumerHealth: health, Stored: c.stored, Unpublished: c.unpublished, HasLargeBacklog: c.isLarge, HasManyLetters: c.isLarge}

		if err := templates.ExecuteTemplate(&alarm, "alarm", summary); err != nil {
			t.Fatal(err)
		}

		var links []string
		for _, found := range regexp.MustCompile(`href="([^"]+)"`).FindAllStringSubmatch(alarm.String(), -1) {
			links = append(links, html.UnescapeString(found[1]))
		}

		if want := append([]string{"consumer?name=a%26b"}, c.want...); !slices.Equal(links, want) {
			t.Errorf("%s: got %q, want %q", c.state, links, want)
		}
	}
}
