package outage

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
		"foreign server is gone":            {evidence{origin: handler, ServerFailed: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"foreign server fails the commit":   {evidence{origin: handler, ServerFailed: true, OwnStatement: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"network error of a handler":        {evidence{origin: handler, network: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"slow handler":                      {evidence{origin: handler, timedOut: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"permanent conflict":                {evidence{origin: handler, Conflict: true}, []verdict{countAttempt}},
		"permanent conflict at commit":      {evidence{origin: handler, Conflict: true, OwnStatement: true}, []verdict{countAttempt}},
		"locked business table":             {evidence{origin: handler, Locked: true}, []verdict{excuseAttempt}},
		"handler breaks its connection":     {evidence{origin: handler, broken: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"server ends the connection":        {evidence{origin: handler, broken: true, ServerFailed: true}, []verdict{probeFirst, holdMessage, holdMessage}},
		"handler keeps crashing the server": {evidence{origin: handler, broken: true, reruns: maxReruns, ServerFailed: true}, []verdict{countAttempt}},
		"handler changes the role":          {evidence{origin: handler, Forbidden: true, OwnStatement: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"some disk is full":                 {evidence{origin: handler, DiskFull: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"full disk, no dead letters":        {evidence{origin: handler, noDeadLetters: true, DiskFull: true}, []verdict{probeFirst, holdMessage, holdMessage}},
		"full disk at commit":               {evidence{origin: handler, DiskFull: true, OwnStatement: true}, []verdict{probeFirst, holdMessage, holdMessage}},
		"timeout before begin":              {evidence{origin: handler, timedOut: true, NoTransaction: true}, []verdict{probeFirst, excuseAttempt, holdMessage}},
		"claim fails with an unknown code":  {evidence{OwnStatement: true}, []verdict{probeFirst, countAttempt, holdMessage}},
		"claim on a read-only server":       {evidence{OwnStatement: true, ServerFailed: true}, []verdict{probeFirst, holdMessage, holdMessage}},
		"claim lacks a privilege":           {evidence{OwnStatement: true, Forbidden: true}, []verdict{probeFirst, holdMessage, holdMessage}},
		"claim meets a statement timeout":   {evidence{OwnStatement: true, InFlight: true}, []verdict{probeFirst, excuseAttempt, holdMessage}},
		"handler meets a statement timeout": {evidence{origin: handler}, []verdict{countAttempt}},
		"claim waits for a lock":            {evidence{OwnStatement: true, Locked: true}, []verdict{probeFirst, excuseAttempt, holdMessage}},
		"claim conflicts":                   {evidence{OwnStatement: true, Conflict: true}, []verdict{excuseAttempt}},
		"tables are missing":                {evidence{OwnStatement: true, Missing: true}, []verdict{countAttempt}},
		"own connection breaks":             {evidence{broken: true, reruns: maxReruns}, []verdict{probeFirst, holdMessage, holdMessage}},
		"no connection":                     {evidence{NoTransaction: true}, []verdict{probeFirst, holdMessage, holdMessage}},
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
