package amqp

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/big"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	amqp "github.com/rabbitmq/amqp091-go"
)

// text returns a header's value as metadata, for all types that amqp091-go reads.
func text(value any) string {
	switch v := value.(type) {
	case nil:
		return ""
	case string:
		return v
	case []byte:
		return string(v)
	case amqp.Decimal:
		return decimalText(v)
	case time.Time:
		return timeText(v)
	case amqp.Table, []any:
		return jsonText(v)
	default: // booleans, integers and floats
		return fmt.Sprint(v)
	}
}

// decimalText formats Value / 10^Scale exactly.
func decimalText(d amqp.Decimal) string {
	divisor := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(d.Scale)), nil)

	return new(big.Rat).SetFrac(big.NewInt(int64(d.Value)), divisor).FloatString(int(d.Scale))
}

// timeText formats a time in RFC 3339, or as seconds since 1970 if its year has no such form, for example because a
// producer sent nanoseconds.
func timeText(t time.Time) string {
	const year0, year10000 = -62167219200, 253402300800

	if s := t.Unix(); s < year0 || s >= year10000 {
		return strconv.FormatInt(s, 10)
	}

	return t.UTC().Format(time.RFC3339)
}

func jsonText(value any) string {
	var b strings.Builder

	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)

	if err := encoder.Encode(jsonValue(value)); err != nil {
		return fmt.Sprint(value)
	}

	return strings.TrimSuffix(b.String(), "\n")
}

// jsonValue replaces values that JSON cannot represent by text, at any depth.
func jsonValue(value any) any {
	switch v := value.(type) {
	case amqp.Table:
		object := make(map[string]any, len(v))
		for key, field := range v {
			object[key] = jsonValue(field)
		}

		return object
	case []any:
		array := make([]any, len(v))
		for i, element := range v {
			array[i] = jsonValue(element)
		}

		return array
	case []byte:
		if !utf8.Valid(v) {
			return base64.StdEncoding.EncodeToString(v)
		}

		return string(v)
	case float32, float64:
		if _, err := json.Marshal(v); err != nil { // NaN or infinite
			return text(v)
		}

		return v
	case amqp.Decimal:
		return json.Number(decimalText(v))
	case time.Time:
		return timeText(v)
	default: // nil, strings, booleans, integers
		return v
	}
}
