package cli

import (
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/spf13/cobra"

	"github.com/watermill-inbox/inbox"
)

// tableFlags has the flags that decide how the tables are created.
type tableFlags struct {
	period      time.Duration
	rowSecurity bool
	shardKey    inbox.Option // or nil
}

func (t *tableFlags) addTo(c *cobra.Command) {
	c.Flags().Var((*durationFlag)(&t.period), "partitioning", "partition the inbox table by this `period`, such as 24h")
	c.Flags().BoolVar(&t.rowSecurity, "row-level-security", false,
		"enable row-level security on the tables (PostgreSQL)")
	const shardKeyHelp = "give the tables a shard key of this `type`, for Vitess: integer or text"
	c.Flags().Func("shard-key", shardKeyHelp, func(name string) error {
		t.shardKey = shardKeyOptions[name]
		if t.shardKey == nil {
			return errors.New("want integer or text")
		}

		return nil
	})
}

// tableOptions returns the inbox's options for --table and for the table flags.
func (a *app) tableOptions(c *cobra.Command, t tableFlags) []inbox.Option {
	opts := []inbox.Option{inbox.WithTable(a.flags.table)}
	if c.Flags().Changed("partitioning") {
		opts = append(opts, inbox.WithPartitioning(t.period))
	}

	if t.rowSecurity {
		opts = append(opts, inbox.WithRowLevelSecurity())
	}

	if t.shardKey != nil {
		opts = append(opts, t.shardKey)
	}

	return opts
}

// shardKeyOptions has an option for each type of shard key. The command line handles no messages, so the functions only
// tell the inbox the key's type.
var shardKeyOptions = map[string]inbox.Option{
	"integer": inbox.WithShardKey(func(*message.Message) (int64, error) { return 0, errNoMessages }),
	"text":    inbox.WithShardKey(func(*message.Message) (string, error) { return "", errNoMessages }),
}

var errNoMessages = errors.New("the command line handles no messages")
