package tzdata

import (
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
)

// Load returns the time zone data that a node is to use: the release at path, or the built-in data if path is empty. Every error
// is one line that ends with the remedy.
func Load(path string, now time.Time) (*cron.ZoneData, error) {
	if path == "" {
		return cron.BuiltinZoneData(), nil
	}
	release, err := Read(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w; name a zoneinfo directory such as /usr/share/zoneinfo, or a zip file of one", path, err)
	}
	data, err := release.Replace(cron.BuiltinZoneData(), now)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return data, nil
}

// Replace decodes the release and checks that it can safely take the place of the built-in data.
func (r *Release) Replace(builtin *cron.ZoneData, now time.Time) (*cron.ZoneData, error) {
	if r.Version < builtin.Version() {
		return nil, fmt.Errorf("its version %s is older than the built-in %s; supply newer data, or none to use the built-in data",
			r.Version, builtin.Version())
	}
	// Stored jobs never move to an older version, so a mistyped year would shut out the real releases until then.
	if yearOf(r.Version) > max(now.Year(), builtin.Released().Year())+1 {
		return nil, fmt.Errorf("its version %s names a year in the future; correct the version or this machine's clock", r.Version)
	}
	var missing []string
	for _, name := range builtin.Names() {
		if r.Files[name] == nil {
			missing = append(missing, name)
		}
	}
	if len(missing) > 0 {
		return nil, fmt.Errorf("it lacks %d of the built-in zones, which stored jobs may use, such as %s; "+
			"add their files (some systems have them in a package tzdata-legacy)", len(missing), missing[0])
	}
	data, err := cron.NewZoneData(r.Version, r.Date, r.Files)
	if err != nil {
		return nil, fmt.Errorf("%w; install the data again", err)
	}
	if r.Version == builtin.Version() {
		return builtin, sameRules(data, builtin)
	}
	return data, nil
}

// sameRules checks that data with the built-in version has the built-in rules: stored jobs move only when the version changes.
// Earlier years are not compared, because systems differ in how much history they include.
func sameRules(data, builtin *cron.ZoneData) error {
	for _, name := range builtin.Names() {
		theirs, err := data.Load(name)
		if err != nil {
			return err
		}
		ours, err := builtin.Load(name)
		if err != nil {
			return err
		}
		if !theirs.SameOffsets(ours, builtin.Released()) {
			return fmt.Errorf("it has the built-in version %[1]s but other rules for %[2]s; give changed data a version of its own, like %[1]s-1",
				builtin.Version(), name)
		}
	}
	return nil
}
