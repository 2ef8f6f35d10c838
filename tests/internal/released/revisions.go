package released

// Latest is the last release. `make test_released` reads this line.
const Latest = "451f384c"

// Frozen are the releases whose side modules must compile against the current core, oldest first.
var Frozen = []string{
	"97f9429", "4237ce7", "d86fa7f", "0a048f1", "58341f6", "cff2cab6", "5d67d093", "05e5a817", "f2ec35e7", "43e14983",
	"831fe428", "18a73e91", "1353d9c2", "1ce91aa5", "bc254525", "3dd8dcfb", "1018eaa7", "947d5e23", "717e508e", "828f5cc7",
	"167090f1", "f6fca615", Latest,
}
