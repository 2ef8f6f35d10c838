package operator

import (
	"bytes"
	"testing"
)

func TestAPatternFindsEscapedText(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct{ text, data string }{
		"Go":             {"Lee & Sons", `"Lee \u0026 Sons"`},
		"Python":         {"Müller & 😀", `"M\u00fcller & \ud83d\ude00"`},
		"PHP":            {"c/o 李", `"c\/o \u674e"`},
		".NET":           {"o'neil+ü@example.com", `"o\u0027neil\u002B\u00FC@example.com"`},
		"only escapes":   {"李明", `"\u674e\u660e"`},
		"short escapes":  {"a\\b\n\"c\"", `"a\\b\n\"c\""`},
		"JSON in JSON":   {`"Lee & Sons"`, `"{\"name\":\"Lee \\u0026 Sons\"}"`},
		"XML":            {"O'Neil & Söhne", `<a>O&#039;Neil &amp; S&#xF6;hne</a>`},
		"XML in JSON":    {"Lee & Sons", `"Lee \u0026amp; Sons"`},
		"a form":         {"Jö <ann@example.com>", `to=J%C3%B6+%3Cann%40example.com%3e`},
		"quoted bytes":   {"Jö", `b'J\xc3\xb6'`},
		"a typed escape": {`Lee \u0026`, `"Lee \u0026 Sons"`},
		"binary data":    {"\xff&", "a\xff&"},
	} {
		p := escapedPattern([]byte(c.text))
		if !p.isInText(c.data) {
			t.Errorf("%s: %q is not found in %s", name, c.text, c.data)
		}

		for _, fragment := range p.fragments {
			if !bytes.Contains([]byte(c.data), fragment) {
				t.Errorf("%s: the database would skip %s, which lacks %q", name, c.data, fragment)
			}
		}
	}
}

func TestAPatternSparesOtherText(t *testing.T) {
	t.Parallel()

	for text, data := range map[string]string{
		"Lee & Sons":        `Lee \u0027 Sons, lee \u0026 sons`,
		"ann@example.com":   `ann%40example-com`,
		`"ann@example.com"`: `\"joann@example.com\"`,
		"ü":                 `Ü \u00dc`,
	} {
		if escapedPattern([]byte(text)).isInText(data) {
			t.Errorf("%q is found in %s", text, data)
		}
	}
}
