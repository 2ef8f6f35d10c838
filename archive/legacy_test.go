package archive_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/watermill-inbox/inbox"
	"github.com/watermill-inbox/inbox/archive"
)

// Archive.Write and inbox.KeyOf of commit 035669b wrote testdata/035669b: for each id, a processed event of billing and a dead
// letter of mailer whose payload is the id.
func TestAnArchiveOfTheLegacyFormat(t *testing.T) {
	t.Parallel()

	dir, err := filepath.Abs("testdata/035669b")
	if err != nil {
		t.Fatal(err)
	}

	a, err := archive.Open(t.Context(), "file://"+filepath.ToSlash(dir))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = a.Close() })

	for _, id := range []string{
		"order-1", "019ad9e2-7053-7abc-bdef-0123456789ab",
		"20260115093012345678901234", "01122026093012345678901234", "00000000-0000-7abc-bdef-0123456789ab", // their keys have changed
	} {
		for consumer, want := range map[string]string{"billing": id + " processed", "mailer": id + " dead " + id} {
			for _, q := range []archive.Query{
				{Consumer: consumer, ID: id},
				{Consumer: consumer, Source: "orders", ID: id},
				{Keys: []inbox.Key{inbox.KeyOf(inbox.Event{Consumer: consumer, Source: "orders", ID: id})}},
			} {
				var got []string

				for e, err := range a.Search(t.Context(), q) {
					if err != nil {
						t.Fatal(err)
					}

					got = append(got, e.Event.ID, string(e.State))
					if e.Message != nil {
						got = append(got, string(e.Message.Payload))
					}
				}

				if strings.Join(got, " ") != want {
					t.Errorf("%+v found %q, want %q", q, got, want)
				}
			}
		}
	}
}
