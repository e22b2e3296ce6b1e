package cli

import "testing"

func TestJobsLoadDrawsABarForEachBucket(t *testing.T) {
	s := startWithOutcomes(t)
	s.must(words("jobs create --id tick --every 1m")...)
	s.expectLines("jobs load --horizon 3d --bucket 1d", `FROM RECURRING ONE-SHOT BUSIEST MINUTE RUNS .*`,
		`\S+T00:00:00Z 1440 0 1 at 00:00 #{40}`, `Runs in total: \d+\. The busiest minute is \S+, with 2\.`)
	s.expectLines("jobs load --queue mail", `\S+ 0 1 1 at \d\d:\d\d \+{40}`, `Runs in total: 1\..*`)
	s.expectLines("jobs load --queue unused", `No runs were found in this time\.`)
	s.expectLines("jobs load -o json", ` "accuracy": "LOAD_ACCURACY_EXACT",`)
}
