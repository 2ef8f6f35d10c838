//go:build vitess

// Package vitess_test tests sharded and unsharded keyspaces on a real Vitess cluster, also while it reshards. See .ci/run vitess.
package vitess_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/watermill-inbox/inbox/tests/internal/require"
	"github.com/watermill-inbox/inbox/tests/internal/servers"
	"github.com/watermill-inbox/inbox/tests/internal/testdb"
)

var (
	cluster *servers.Vitess
	shop    *keyspace // two shards, for all tests that do not reshard
	program string    // the command line
)

// With the vindex xxhash, these customers are in the shards -80 and 80-.
const lowCustomer, highCustomer = 49, 1

func TestMain(m *testing.M) {
	if err := runWithCluster(m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func runWithCluster(m *testing.M) (err error) {
	ctx := context.Background()
	if err := servers.InstallVitess(ctx, os.Stderr); err != nil {
		return err
	}

	dir, err := os.MkdirTemp("", "inbox-vitess-")
	if err != nil {
		return err
	}

	cluster, program, shop = servers.NewVitess(dir), filepath.Join(dir, "inbox"), newKeyspace("shop")
	defer func() { err = errors.Join(err, cluster.Kill(), os.RemoveAll(dir)) }()

	if out, err := exec.CommandContext(ctx, "go", "build", "-C", "../../../cmd/inbox", "-ldflags=-s -w", "-o", program).CombinedOutput(); err != nil {
		return fmt.Errorf("building the command line: %w: %s", err, out)
	}

	if err := cluster.Start(ctx); err != nil {
		return err
	}

	if err := shop.addShards(ctx, []string{"-80", "80-"}); err != nil {
		return err
	}

	m.Run()

	return nil
}

// runProgram runs the command line, which must succeed, and returns its standard output.
func runProgram(t testing.TB, args ...string) string {
	t.Helper()

	var stderr bytes.Buffer

	command := exec.CommandContext(t.Context(), program, args...)
	command.Stderr = &stderr

	out, err := command.Output()
	if err != nil {
		t.Fatalf("inbox %s: %v: %s%s", strings.Join(args, " "), err, out, &stderr)
	}

	return string(out)
}

type keyspace struct {
	name string

	mu      sync.Mutex
	shards  map[string]*servers.VitessShard
	vschema struct {
		Sharded  bool                       `json:"sharded"`
		Vindexes map[string]json.RawMessage `json:"vindexes"`
		Tables   map[string]json.RawMessage `json:"tables"`
	}
}

func newKeyspace(name string) *keyspace {
	return &keyspace{name: name, shards: make(map[string]*servers.VitessShard)}
}

// startKeyspace returns a keyspace for one test. options are for its MySQL servers.
func startKeyspace(t testing.TB, shards []string, options ...string) *keyspace {
	t.Helper()

	k := newKeyspace(fmt.Sprint("keyspace", serial.Add(1)))
	require.OK(t, k.addShards(t.Context(), shards, options...))
	t.Cleanup(func() {
		for _, shard := range k.shards {
			require.OK(t, errors.Join(shard.Kill(), shard.MySQL.Kill()))
		}
	})

	return k
}

func (k *keyspace) addShards(ctx context.Context, names []string, options ...string) (err error) {
	for _, name := range names {
		if k.shards[name], err = cluster.AddShard(ctx, k.name, name, options...); err != nil {
			return err
		}
	}

	return nil
}

// extendVSchema merges parts into the VSchema.
func (k *keyspace) extendVSchema(t testing.TB, parts ...string) {
	t.Helper()
	k.mu.Lock()
	defer k.mu.Unlock()

	for _, part := range parts {
		require.OK(t, json.Unmarshal([]byte(part), &k.vschema))
	}

	merged, err := json.Marshal(k.vschema)
	require.OK(t, err)
	_, err = cluster.Control(t.Context(), "ApplyVSchema", "--vschema", string(merged), k.name)
	require.OK(t, err)
}

// open connects through vtgate. parameters are appended to the DSN.
func (k *keyspace) open(t testing.TB, parameters string) *testdb.DB {
	t.Helper()

	db := testdb.Reopen(t, testdb.MySQL, cluster.DSN(k.name)+parameters, k.name)
	db.SetMaxIdleConns(32)

	return db
}

// behind connects to the MySQL behind a shard.
func (k *keyspace) behind(t testing.TB, shard string) *testdb.DB {
	t.Helper()

	return testdb.Reopen(t, testdb.MySQL, k.shards[shard].MySQL.Addr(), "test")
}

// reshard copies the rows of some shards to other shards, which are running, and switches the traffic.
func (k *keyspace) reshard(t *testing.T, from, to []string) {
	t.Helper()

	workflow := []string{"Reshard", "--target-keyspace", k.name, "--workflow", fmt.Sprint("reshard", serial.Add(1))}
	control := func(args ...string) { // a step fails until the new tablets are ready, or the copy is complete
		require.EventuallyWithin(t, 3*require.Patience, args[0], func() bool {
			_, err := cluster.Control(t.Context(), slices.Concat(workflow, args)...)
			if err != nil {
				t.Log(err)
				time.Sleep(2 * time.Second) // each try is a process
			}

			return err == nil
		})
	}

	control("create", "--tablet-types=primary", "--source-shards="+strings.Join(from, ","), "--target-shards="+strings.Join(to, ","))
	control("switchtraffic")
	control("complete")
}
