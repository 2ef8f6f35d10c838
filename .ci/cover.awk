# Usage: awk -v merged=FILE [-v note=TEXT] -f .ci/cover.awk PROFILE
#
# With -coverpkg, go test's profile repeats each block for each test binary. This script writes each block once to FILE, and prints
# the share of the statements that ran. A line of a profile is: BLOCK STATEMENTS RAN.

function share(name, ran, all) {
	if (all > 0) printf "%-14s %5.1f %% (%d of %d statements)%s\n", name, 100 * ran / all, ran, all, note
}

NR == 1 { print >merged; next }
!($1 in size) { blocks[++count] = $1; size[$1] = $2 }
$3 > 0 { ran[$1] = 1 }

END {
	for (i = 1; i <= count; i++) {
		block = blocks[i]
		print block, size[block], ran[block] + 0 >merged

		all += size[block]
		allRan += size[block] * ran[block]
		if (block ~ /\/inbox\/internal\/core\//) {
			core += size[block]
			coreRan += size[block] * ran[block]
		}
	}

	share("total", allRan, all)
	share("internal/core", coreRan, core)
}
