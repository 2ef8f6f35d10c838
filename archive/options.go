package archive

import (
	"compress/gzip"
	"fmt"
	"strings"
	"unicode/utf8"
)

// Option configures an [Archive]. An invalid value makes [New] and [Open] return an error that names the option. When
// an option is given twice, the last one wins.
type Option interface {
	apply(c *config) error
}

type optionFunc func(c *config) error

func (f optionFunc) apply(c *config) error { return f(c) }

type config struct {
	prefix string // "", or ends in a slash
	level  int
}

func newConfig(opts []Option) (*config, error) {
	c := &config{level: gzip.DefaultCompression}

	for i, opt := range opts {
		if opt == nil {
			return nil, fmt.Errorf("option %d of %d is nil", i+1, len(opts))
		}

		if err := opt.apply(c); err != nil {
			return nil, err
		}
	}

	return c, nil
}

// WithPrefix stores the archive in a folder of the bucket, such as "inbox" or "prod/inbox". A trailing slash is
// ignored. The default is the root of the bucket.
//
// Inboxes with the same prefix share an archive, and a search finds the rows of all of them. After a change, older rows
// are only found with the old prefix.
func WithPrefix(prefix string) Option {
	return optionFunc(func(c *config) error {
		folder := strings.TrimSuffix(prefix, "/")

		for part := range strings.SplitSeq(folder, "/") {
			if part == "" || part == "." || part == ".." || !utf8.ValidString(part) {
				return fmt.Errorf("WithPrefix(%q) must be a relative path of slash-separated UTF-8 names", prefix)
			}
		}

		c.prefix = folder + "/"

		return nil
	})
}

// WithCompression sets the gzip level, from [gzip.BestSpeed] (1) to [gzip.BestCompression] (9). The default is
// [gzip.DefaultCompression]. Reading works with any level.
func WithCompression(level int) Option {
	return optionFunc(func(c *config) error {
		if level != gzip.DefaultCompression && (level < gzip.BestSpeed || level > gzip.BestCompression) {
			return fmt.Errorf("WithCompression(%d) must be from %d to %d", level, gzip.BestSpeed, gzip.BestCompression)
		}

		c.level = level

		return nil
	})
}
