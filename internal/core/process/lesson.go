package process

import (
	"context"
	"database/sql"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/watermill-inbox/inbox/internal/advice"
	"github.com/watermill-inbox/inbox/internal/core/lesson"
)

// A consumer begins with the settings that earlier processes have learned, and saves what it learns itself. That is
// only advice: after an error nothing is tried again, and the handler is repeated as if it were new.

// recallLesson runs before a consumer's first transaction, and the consumer's other calls wait for it. No call has a
// connection yet, so a pool of one is enough.
func (p *Processor) recallLesson(c *Call) {
	ctx := context.WithoutCancel(c.Context)

	if deadline, ok := c.Context.Deadline(); ok {
		var cancel context.CancelFunc

		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/10) // the time belongs to the handler
		defer cancel()
	}

	recalled, err := lesson.Load(ctx, p.DB, c.Event.Consumer)
	c.consumer.guarded.Store(recalled.Guarded)
	c.consumer.turn.Store(int64(recalled.Turn))

	configured := p.ConfiguredOptions(c)
	userHasLevel := configured != nil && configured.Isolation != sql.LevelDefault

	if recalled.Isolation == sql.LevelReadCommitted && !userHasLevel {
		querying, cancel := context.WithTimeout(ctx, p.DB.Timing.Lesson)
		defer cancel()

		err = c.consumer.isolation.PreferReadCommitted(querying, p.DB)
	}

	if c.consumer.isolation.Level() == sql.LevelReadCommitted {
		p.Advice.NoteOnce(advice.RecalledLevel, c.Event.Event, "")
	}

	c.consumer.saved.Store(new(c.consumer.lesson()))
	p.logLessonError(c, err)
}

// saveLesson is called after each call, and writes only if the consumer has learned something since the last write.
func (p *Processor) saveLesson(c *Call) {
	saved := c.consumer.saved.Load()
	if *saved == c.consumer.lesson() {
		return
	}

	isFirst := c.consumer.saved.CompareAndSwap(saved, new(c.consumer.lesson()))
	if !isFirst {
		return
	}

	p.logLessonError(c, lesson.Save(context.WithoutCancel(c.Context), p.DB, c.Event.Consumer, c.consumer.lesson))
}

func (c *consumer) lesson() lesson.Lesson {
	return lesson.Lesson{Guarded: c.guarded.Load(), Turn: time.Duration(c.turn.Load()), Isolation: c.isolation.Level()}
}

func (p *Processor) logLessonError(c *Call, err error) {
	if err != nil {
		fields := c.Event.LogFields().Add(watermill.LogFields{"err": err})
		p.DB.Settings.Logger.Info("Inbox could not share a handler's transaction settings with other processes", fields)
	}
}
