package nats

import "testing"

// estimateAmong returns the estimate of a member that has long received an equal part of the deliveries.
func estimateAmong(members uint64) *shareEstimate {
	e := new(shareEstimate)
	for range 1000 {
		e.noteDelivery(e.lastNumber + members)
	}

	return e
}

func TestSurplus(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		members             uint64
		held, unacked, want int
	}{
		"a lone member":                     {1, 1000, 1000, 0},
		"a lone member that has just acked": {1, 1000, 900, 0},
		"one of two with a little more":     {2, 550, 1000, 0},
		"one of two with everything":        {2, 1000, 1000, 428},
		"one of six with an equal part":     {6, 167, 1000, 0},
		"one of six with half":              {6, 500, 1000, 289},
	} {
		if got := estimateAmong(c.members).surplus(c.held, c.unacked); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestALoneMemberProbesAfterASecondOfSilence(t *testing.T) {
	t.Parallel()

	e := estimateAmong(1)
	for range intervalsPerSecond {
		if e.mayHaveSurplus(1000, 984) {
			t.Fatal("the member asks the server too early")
		}

		e.endInterval()
	}

	if !e.mayHaveSurplus(1000, 984) || e.surplus(1000, 1000) != 1 {
		t.Fatal("the member does not return exactly one message")
	}

	e.noteDelivery(e.lastNumber + 1)

	if e.mayHaveSurplus(1000, 984) {
		t.Fatal("the member continues although the probe has come back")
	}
}

func TestAMemberKeepsWhatItWillStartSoon(t *testing.T) {
	t.Parallel()

	e := estimateAmong(2)
	for range 100 {
		e.noteStart()
	}

	if e.mayHaveSurplus(116, 100) {
		t.Error("a quick member gives up its backlog")
	}

	for range 4 * intervalsPerSecond {
		e.endInterval()
	}

	if got := e.reserve(); got != 1 {
		t.Errorf("a hung member keeps %d waiting messages, want 1", got)
	}
}

func TestAJumpInTheNumbersIsNoMember(t *testing.T) {
	t.Parallel()

	for number, want := range map[uint64]float64{1: 0, 1_000_000: 0.25} {
		e := estimateAmong(1)
		e.noteDelivery(number)

		if e.otherMembers != want {
			t.Errorf("after the number %d: got %v other members, want %v", number, e.otherMembers, want)
		}
	}
}
