package harness

import "os"

// AllReleasesEnv is the environment variable that selects every release when it is set.
const AllReleasesEnv = "FENCELOCK_TEST_ALL_RELEASES"

// SelectedReleases returns the releases to run beside the present code: the first and the last of
// each format, so that the tests do not get slower with every release, or all under AllReleasesEnv.
func SelectedReleases() []Release {
	if os.Getenv(AllReleasesEnv) != "" {
		return Releases
	}
	var selected []Release
	for i, r := range Releases {
		first := i == 0 || Releases[i-1].Format != r.Format
		last := i == len(Releases)-1 || Releases[i+1].Format != r.Format
		if first || last {
			selected = append(selected, r)
		}
	}
	return selected
}
