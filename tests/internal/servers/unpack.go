package servers

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

//go:embed unpack.sh
var unpackScript string

// unpackFromDebian unpacks a package of another Debian release into dir, unless dir exists. See unpack.sh for adapt.
func unpackFromDebian(ctx context.Context, out io.Writer, suite, pkg, dir, adapt string) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	fmt.Fprintf(out, "downloading %s from Debian %s, up to a minute\n", pkg, suite)

	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	return runQuietly(ctx, "sh", "-c", unpackScript, "unpack.sh", suite, pkg, dir, adapt)
}
