package require

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
)

const (
	shortValue   = 40  // the most bytes that a reader compares at a glance
	contextLines = 2   // equal lines that a diff shows before and after the differences
	mostLines    = 100 // of a diff
	deepest      = 10  // levels of a value that a diff shows; a value may be cyclic
)

// mismatch describes two unequal values: side by side if they are short, and otherwise as a diff.
func mismatch(got, want any) string {
	gotLines := flatten("", reflect.ValueOf(got), 0)
	wantLines := flatten("", reflect.ValueOf(want), 0)

	if slices.Equal(gotLines, wantLines) {
		return fmt.Sprintf("got %T(%#[1]v), want %T(%#[2]v)", got, want)
	}

	if isShort(gotLines) && isShort(wantLines) {
		return fmt.Sprintf("got %v, want %v", got, want)
	}

	return "(-got +want)\n" + strings.Join(diff(gotLines, wantLines), "\n")
}

func isShort(lines []string) bool { return len(lines) == 1 && len(lines[0]) <= shortValue }

// flatten returns a line for each field, element and line of text in v. The first line starts with label.
func flatten(label string, v reflect.Value, depth int) []string {
	indent := strings.Repeat("  ", depth)
	start := indent + label

	switch {
	case !v.IsValid():
		return []string{start + "nil"}
	case depth > deepest:
		return []string{start + "..."}
	case v.CanInterface():
		switch value := v.Interface().(type) {
		case error, fmt.Stringer:
			return []string{start + fmt.Sprint(value)}
		case []byte:
			return []string{fmt.Sprintf("%s%q", start, value)}
		}
	}

	var lines []string

	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return flatten(label, v.Elem(), depth)
	case reflect.String:
		for line := range strings.SplitAfterSeq(v.String(), "\n") {
			lines = append(lines, fmt.Sprintf("%s%q", start, line))
		}

		return lines
	case reflect.Struct:
		for i := range v.NumField() {
			lines = append(lines, flatten(v.Type().Field(i).Name+": ", v.Field(i), depth+1)...)
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			lines = append(lines, flatten("", v.Index(i), depth+1)...)
		}
	case reflect.Map:
		var entries [][]string
		for key, value := range v.Seq2() {
			entries = append(entries, flatten(fmt.Sprintf("%v: ", key), value, depth+1))
		}

		slices.SortFunc(entries, slices.Compare)
		lines = slices.Concat(entries...)
	default:
		return []string{start + fmt.Sprint(v)}
	}

	return slices.Concat([]string{start + "{"}, lines, []string{indent + "}"})
}

// diff marks the lines that only got has with "-", and the lines that only want has with "+".
func diff(got, want []string) (lines []string) {
	for len(got)+len(want) > 0 {
		extra, missing := nextCommon(got, want)
		lines = append(lines, marked("- ", got[:extra], mostLines/4)...)
		lines = append(lines, marked("+ ", want[:missing], mostLines/4)...)
		got = got[extra:]
		want = want[missing:]

		equal := 0
		for equal < min(len(got), len(want)) && got[equal] == want[equal] {
			equal++
		}

		lines = append(lines, marked("  ", got[:equal], contextLines)...)
		got = got[equal:]
		want = want[equal:]
	}

	return marked("", lines, mostLines/2)
}

// nextCommon returns the positions of the nearest line that both lists have, or else their lengths.
func nextCommon(got, want []string) (inGot, inWant int) {
	for distance := range len(got) + len(want) {
		for i := range min(distance+1, len(got)) {
			j := distance - i
			if j < len(want) && got[i] == want[j] {
				return i, j
			}
		}
	}

	return len(got), len(want)
}

// marked puts mark before each line. Of a long list, it keeps only this number of lines at each end.
func marked(mark string, lines []string, keep int) (result []string) {
	if omitted := len(lines) - 2*keep; omitted > 1 {
		lines = slices.Concat(lines[:keep], []string{fmt.Sprintf("... %d lines", omitted)}, lines[keep+omitted:])
	}

	for _, line := range lines {
		result = append(result, mark+line)
	}

	return result
}
