package otelinbox_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/watermill-inbox/inbox/otelinbox"
)

func TestThePackageCommentListsEachInstrument(t *testing.T) {
	t.Parallel()

	created := make(map[metric.InstrumentKind][]string)
	note := func(i metric.Instrument) (metric.Stream, bool) { // the SDK shows each new instrument to its views
		created[i.Kind] = append(created[i.Kind], i.Name)

		return metric.Stream{}, false
	}

	provider := metric.NewMeterProvider(metric.WithReader(metric.NewManualReader()), metric.WithView(note))
	telemetry, err := otelinbox.New(otelinbox.WithMeterProvider(provider))
	requireOK(t, err)

	_, err = telemetry.Watch(newService(t).ib)
	requireOK(t, err)

	comment, err := os.ReadFile("doc.go")
	requireOK(t, err)

	for heading, kind := range map[string]metric.InstrumentKind{
		"counters":   metric.InstrumentKindCounter,
		"histograms": metric.InstrumentKindHistogram,
		"gauges":     metric.InstrumentKindObservableGauge,
	} {
		block := regexp.MustCompile(`these ` + heading + `:\n//\n(//\t.*\n)+`).FindString(string(comment))
		listed := regexp.MustCompile(`inbox\.\S+`).FindAllString(block, -1)

		slices.Sort(listed)
		slices.Sort(created[kind])

		if !slices.Equal(listed, created[kind]) {
			t.Errorf("the listed %s are\n\t%s\nwant\n\t%s", heading, strings.Join(listed, " "), strings.Join(created[kind], " "))
		}

		delete(created, kind)
	}

	if len(created) > 0 {
		t.Errorf("the comment has no list for %v", created)
	}
}
