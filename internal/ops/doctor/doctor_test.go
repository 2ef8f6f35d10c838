package doctor

import (
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/internal/store"
)

func TestJudgeUpkeep(t *testing.T) {
	t.Parallel()

	now := time.Now()
	ago := func(d time.Duration) store.Time { return store.Time(now.Add(-d).UnixMicro()) }
	running := store.Duty{Name: "stale", Succeeded: ago(time.Minute)}
	purged := store.Duty{Name: "purge", Succeeded: ago(48 * time.Hour)}

	for name, test := range map[string]struct {
		duties       []store.Duty
		hasRetention bool
		want         string
	}{
		"never run":                  {nil, false, "retention"},
		"never run with a retention": {nil, true, "upkeep"},
		"run without a retention":    {[]store.Duty{running}, false, "retention"},
		"first purge under way":      {[]store.Duty{running}, true, ""},
		"another process purges":     {[]store.Duty{purged, running}, false, ""},
		"that process has stopped":   {[]store.Duty{purged}, false, "upkeep"},
		"retention removed long ago": {[]store.Duty{{Name: "purge", Succeeded: ago(2 * purgeSilence)}, running}, false, "retention"},
		"purging fails":              {[]store.Duty{{Name: "purge", Failed: ago(time.Minute)}, running}, true, "upkeep"},
		"purging has recovered":      {[]store.Duty{{Name: "purge", Failed: ago(time.Minute), Succeeded: ago(0)}}, true, ""},
		"failed duty switched off":   {[]store.Duty{{Name: "dead letters", Failed: ago(time.Hour)}, running}, true, ""},
	} {
		var got string
		for _, f := range judgeUpkeep(test.duties, now, test.hasRetention) {
			got += f.Name
		}

		if got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
