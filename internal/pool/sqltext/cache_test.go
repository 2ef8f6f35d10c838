package sqltext

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func TestCached(t *testing.T) {
	t.Parallel()

	for i := range 2 * len(cache) { // so that texts collide
		for _, format := range []string{"SELECT n FROM t%d", "DELETE FROM t%d"} {
			text := fmt.Sprintf(format, i)

			first := Cached(text)
			if !reflect.DeepEqual(*first, Parse(text)) || Cached(text) != first {
				t.Fatalf("Cached(%q) = %+v, or is not kept", text, first)
			}
		}
	}

	long := "SELECT " + strings.Repeat("1, ", maxCachedText) + "1"
	if first := Cached(long); Cached(long) == first {
		t.Error("the cache keeps a long text")
	}
}
