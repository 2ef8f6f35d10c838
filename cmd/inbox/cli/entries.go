package cli

import (
	"context"
	"iter"
	"maps"
	"slices"

	"github.com/watermill-inbox/inbox"
)

func entriesByKey(ctx context.Context, ib *inbox.Inbox, keys ...inbox.Key) ([]inbox.Entry, error) {
	if len(keys) == 0 {
		return nil, nil
	}

	return collect(ib.Entries(ctx, inbox.Filter{Keys: keys}))
}

// searchAll continues a search to its end, and calls found once for each event.
func searchAll(ctx context.Context, ib *inbox.Inbox, q inbox.MessageQuery, found func(inbox.Match)) error {
	seen := make(map[inbox.Key]bool)

	for {
		page, next, err := ib.SearchMessages(ctx, q)
		for _, m := range page {
			if !seen[m.Key] {
				seen[m.Key] = true
				found(m)
			}
		}

		q.Cursor = next
		if err != nil || next == "" {
			return err
		}
	}
}

// completeList fills in the details that a list prints, but Filter.Brief has omitted from the entries: topics and
// message UUIDs for --json, and the ordering keys that dead letters block.
func (a *app) completeList(ctx context.Context, ib *inbox.Inbox, entries []inbox.Entry) error {
	incomplete := make(map[inbox.Key]*inbox.Entry)

	for i, e := range entries {
		if a.flags.json || e.Blocking {
			incomplete[e.Key] = &entries[i]
		}
	}

	if len(incomplete) == 0 {
		return nil
	}

	filter := inbox.Filter{Keys: slices.Collect(maps.Keys(incomplete)), WithoutPayloads: true}
	for found, err := range ib.Entries(ctx, filter) {
		if err != nil {
			return err
		}

		e := incomplete[found.Key] // the entry keeps the state in which it was listed
		e.Event = found.Event
		e.Topic = found.Topic
		e.Message = found.Message
		e.OrderingKey = found.OrderingKey
		e.Behind = found.Behind

		// If the state has changed, the message may be gone rather than unreadable.
		if found.Message == nil && found.State == e.State {
			e.LastError = found.LastError // this error says why the message is unreadable
		}
	}

	return nil
}

// withoutPayload drops an entry's payload, because a list would otherwise hold up to 256 MB for each message.
func withoutPayload(e inbox.Entry) inbox.Entry {
	if e.Message != nil {
		e.Message.Payload = nil
	}

	return e
}

func collect(entries iter.Seq2[inbox.Entry, error]) (found []inbox.Entry, err error) {
	for e, err := range entries {
		if err != nil {
			return nil, err
		}

		found = append(found, e)
	}

	return found, nil
}

func keysOf(entries []inbox.Entry) []inbox.Key {
	return convertAll(entries, func(e inbox.Entry) inbox.Key { return e.Key })
}

// convertAll converts each item. The result is never nil, so that an empty list is [] in JSON.
func convertAll[From, To any](items []From, convert func(From) To) []To {
	converted := make([]To, len(items))
	for i, item := range items {
		converted[i] = convert(item)
	}

	return converted
}
