//go:build incidents

package incidents_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
)

// speedup turns the rules' five minutes into 15 s.
const speedup = 20

const configuration = `
global: {scrape_interval: 2s, evaluation_interval: 2s}
rule_files: [rules.yml]
scrape_configs: [{job_name: services, file_sd_configs: [{files: ["*.json"], refresh_interval: 2s}]}]
`

type monitor struct{ url, dir string }

func startPrometheus(t *testing.T) monitor {
	t.Helper()
	require.OK(t, servers.Ensure(t.Context(), t.Output(), "prometheus"))

	rules := strings.ReplaceAll(string(must(os.ReadFile("../../../metrics/alerts/rules.yml"))), "1d", "24h")
	rules = regexp.MustCompile(`\b\d+[mh]\b`).ReplaceAllStringFunc(rules, func(d string) string {
		return (must(time.ParseDuration(d)) / speedup).String()
	})

	dir := t.TempDir()
	require.OK(t, os.WriteFile(filepath.Join(dir, "rules.yml"), []byte(rules), 0o600))
	require.OK(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(configuration), 0o600))

	server := servers.NewPrometheus(dir)
	require.OK(t, server.Start(t.Context()))
	t.Cleanup(func() { require.OK(t, server.Kill()) })

	return monitor{server.Addr(), dir}
}

// scrape adds a target.
func (m monitor) scrape(t *testing.T, job, addr string) (remove func()) {
	t.Helper()

	file := filepath.Join(m.dir, addr+".json")
	require.OK(t, os.WriteFile(file, fmt.Appendf(nil, `[{"targets": [%q], "labels": {"job": %q}}]`, addr, job), 0o600))

	return func() { _ = os.Remove(file) }
}

// query returns the alert's name and the consumer of each series in the result.
func (m monitor) query(t *testing.T, format string, args ...any) string {
	t.Helper()

	address := m.url + "/api/v1/query?query=" + url.QueryEscape(fmt.Sprintf(format, args...))
	response, err := http.DefaultClient.Do(must(http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)))
	require.OK(t, err)

	defer response.Body.Close()

	var answer struct {
		Error string
		Data  struct {
			Result []struct{ Metric map[string]string }
		}
	}

	require.OK(t, json.NewDecoder(response.Body).Decode(&answer))
	require.Equal(t, "the query's error", answer.Error, "")

	var found []string
	for _, r := range answer.Data.Result {
		found = append(found, strings.TrimSpace(r.Metric["alertname"]+" "+r.Metric["consumer"]))
	}

	slices.Sort(found)

	return strings.Join(found, ", ")
}
