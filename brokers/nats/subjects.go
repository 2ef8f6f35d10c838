package nats

import (
	"cmp"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
)

// allSubjects is the pattern that matches every subject.
const allSubjects = ">"

// intersect returns the pattern of the subjects that match both patterns, or "" if there are none.
func intersect(a, b string) string {
	left := strings.Split(a, ".")
	right := strings.Split(b, ".")
	common := make([]string, 0, len(left))

	for i := range min(len(left), len(right)) {
		l := left[i]
		r := right[i]

		switch {
		case l == allSubjects:
			return strings.Join(append(common, right[i:]...), ".")
		case r == allSubjects:
			return strings.Join(append(common, left[i:]...), ".")
		case l == "*":
			common = append(common, r)
		case r == "*" || l == r:
			common = append(common, l)
		default:
			return ""
		}
	}

	if len(left) != len(right) {
		return ""
	}

	return strings.Join(common, ".")
}

// overlapsAny reports whether some subject matches both pattern and one of patterns.
func overlapsAny(patterns []string, pattern string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return intersect(p, pattern) != "" })
}

// coversAll reports whether each of the narrow patterns lies within one of the wide patterns.
func coversAll(wide, narrow []string) bool {
	for _, n := range narrow {
		if !slices.ContainsFunc(wide, func(w string) bool { return intersect(w, n) == n }) {
			return false
		}
	}

	return true
}

// selectSubjects returns the patterns of the stored subjects that pass the filters.
func selectSubjects(stored, filters []string) (selected []string) {
	for _, subject := range stored {
		for _, filter := range filters {
			if common := intersect(subject, filter); common != "" {
				selected = append(selected, common)
			}
		}
	}

	return selected
}

func filtersOf(config nats.ConsumerConfig) []string {
	if len(config.FilterSubjects) > 0 {
		return config.FilterSubjects
	}

	return []string{cmp.Or(config.FilterSubject, allSubjects)}
}

// storedSubjects returns patterns that match every message of the stream.
func storedSubjects(config nats.StreamConfig) []string {
	if len(config.Sources) > 0 || config.Mirror != nil || config.SubjectTransform != nil {
		return []string{allSubjects}
	}

	return config.Subjects
}

// transformedTopic returns a pattern for the subjects under which the stream stores the topic's messages. If the
// destination of the stream's transform has a placeholder, the pattern matches anything from that token on.
func transformedTopic(config nats.StreamConfig, topic string) string {
	transform := config.SubjectTransform
	if transform == nil || intersect(cmp.Or(transform.Source, allSubjects), topic) == "" {
		return topic
	}

	destination := transform.Destination
	if placeholder := strings.IndexAny(destination, "{$"); placeholder >= 0 {
		lastDot := strings.LastIndexByte(destination[:placeholder], '.')
		return destination[:lastDot+1] + allSubjects
	}

	return destination
}
