package mysql

import (
	"context"
	"database/sql/driver"
	"fmt"
	"strings"

	"github.com/watermill-inbox/inbox/internal/store"
)

// inlineArguments replaces placeholders with literals, so that the driver does not prepare the statement. Preparing
// causes two problems on Vitess. A session that is pinned to a shard cannot prepare statements such as LIMIT ?. Other
// sessions prepare a SELECT on the first shard, which then joins the transaction.
//
// Strings and bytes become hexadecimal literals, which need no escaping.
func inlineArguments(statement string, args []any) (string, error) {
	parts := strings.Split(statement, "?")
	if len(parts) != len(args)+1 {
		return "", fmt.Errorf("the statement has %d placeholders and %d arguments", len(parts)-1, len(args))
	}

	inlined := []byte(parts[0])

	for i, arg := range args {
		value, err := driver.DefaultParameterConverter.ConvertValue(arg)
		if err != nil {
			return "", err
		}

		switch value.(type) {
		case int64, bool:
			inlined = fmt.Append(inlined, value)
		case string:
			inlined = fmt.Appendf(inlined, "_utf8mb4 X'%x'", value)
		case []byte:
			inlined = fmt.Appendf(inlined, "X'%x'", value)
		default:
			return "", fmt.Errorf("argument %d has the unsupported type %T", i+1, arg)
		}

		inlined = append(inlined, parts[i+1]...)
	}

	return string(inlined), nil
}

// maxVitessPacket is the default of --grpc-max-message-size, which limits a statement and a result that is not
// streamed.
const maxVitessPacket = 16 << 20

// withStreaming runs queries whose results may exceed maxVitessPacket.
func withStreaming(ctx context.Context, tx *store.Tx, fn func() error) error {
	if !isVitess(tx) {
		return fn()
	}

	if tx.Inline == nil { // a prepared statement's streamed result can arrive malformed
		tx.Inline = inlineArguments
		defer func() { tx.Inline = nil }()
	}

	return withSetting(ctx, tx, `SET @inbox_workload = @@workload, workload = 'olap'`,
		`SET workload = @inbox_workload`, fn)
}
