package store

import "testing"

func TestClassify(t *testing.T) {
	t.Parallel()

	const handler = FromHandler

	// want has the verdicts before a probe, after a successful probe and after a failed probe.
	for name, tt := range map[string]struct {
		evidence evidence
		want     []verdict
	}{
		"business error":                    {evidence{origin: handler}, []verdict{countAttempt}},
		"open circuit breaker":              {evidence{origin: handler, breakerOpen: true}, []verdict{excuseAttempt}},
		"foreign server is gone":            {evidence{origin: handler, meaning: Outage}, []verdict{probeFirst, countAttempt, holdMessage}},
		"foreign server fails the commit":   {evidence{origin: handler, meaning: Outage, ownStatement: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"network error of a handler":        {evidence{origin: handler, network: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"slow handler":                      {evidence{origin: handler, timedOut: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"permanent conflict":                {evidence{origin: handler, meaning: Conflict}, []verdict{countAttempt}},
		"permanent conflict at commit":      {evidence{origin: handler, meaning: Conflict, ownStatement: true}, []verdict{countAttempt}},
		"locked business table":             {evidence{origin: handler, meaning: Locked}, []verdict{excuseAttempt}},
		"handler breaks its connection":     {evidence{origin: handler, broken: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"server ends the connection":        {evidence{origin: handler, broken: true, meaning: Outage}, []verdict{probeFirst, holdMessage, holdMessage}},
		"handler keeps crashing the server": {evidence{origin: handler, broken: true, meaning: Outage, reruns: maxReruns}, []verdict{countAttempt}},
		"handler changes the role":          {evidence{origin: handler, meaning: Forbidden, ownStatement: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"some disk is full":                 {evidence{origin: handler, meaning: DiskFull}, []verdict{probeFirst, countAttempt, holdMessage}},
		"full disk, no dead letters":        {evidence{origin: handler, meaning: DiskFull, noDeadLetters: true}, []verdict{probeFirst, holdMessage, holdMessage}},
		"full disk at commit":               {evidence{origin: handler, meaning: DiskFull, ownStatement: true}, []verdict{probeFirst, holdMessage, holdMessage}},
		"timeout before begin":              {evidence{origin: handler, noTransaction: true, timedOut: true}, []verdict{probeFirst, excuseAttempt, holdMessage}},
		"claim fails with an unknown code":  {evidence{ownStatement: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"claim on a read-only server":       {evidence{ownStatement: true, meaning: Outage}, []verdict{probeFirst, holdMessage, holdMessage}},
		"claim lacks a privilege":           {evidence{ownStatement: true, meaning: Forbidden}, []verdict{probeFirst, holdMessage, holdMessage}},
		"claim meets a statement timeout":   {evidence{ownStatement: true, meaning: Canceled, inFlight: true}, []verdict{probeFirst, excuseAttempt, holdMessage}},
		"handler meets a statement timeout": {evidence{origin: handler, meaning: Canceled}, []verdict{countAttempt}},
		"claim waits for a lock":            {evidence{ownStatement: true, meaning: Locked}, []verdict{probeFirst, excuseAttempt, holdMessage}},
		"claim conflicts":                   {evidence{ownStatement: true, meaning: Conflict}, []verdict{excuseAttempt}},
		"tables are missing":                {evidence{ownStatement: true, meaning: Missing}, []verdict{countAttempt}},
		"own connection breaks":             {evidence{broken: true, reruns: maxReruns}, []verdict{probeFirst, holdMessage, holdMessage}},
		"no connection":                     {evidence{noTransaction: true}, []verdict{probeFirst, holdMessage, holdMessage}},
		"error without a statement":         {evidence{}, []verdict{countAttempt}},
	} {
		for probe, want := range tt.want {
			tt.evidence.probe = health(probe)
			if got := classify(tt.evidence); got != want {
				t.Errorf("%s, probe state %d: verdict %d, want %d", name, probe, got, want)
			}
		}
	}
}
