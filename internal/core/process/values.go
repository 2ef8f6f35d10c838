package process

import "context"

// Values is a context with the values of Of, and those of Context where Of has none.
type Values struct {
	context.Context
	Of context.Context
}

// Value looks in Of first.
func (v Values) Value(key any) any {
	if value := v.Of.Value(key); value != nil {
		return value
	}

	return v.Context.Value(key)
}
