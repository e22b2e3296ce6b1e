package shard

import "testing"

func TestFewShardsDivideTheBudgetOfSixteen(t *testing.T) {
	for shards, want := range map[int]int{0: 16_000, 1: 16_000, 3: 5_333, 15: 1_066, 16: 1_000, 17: 1_000} {
		if got := Budget(1_000, shards); got != want {
			t.Errorf("each of %d shards gets %d, want %d", shards, got, want)
		}
	}
}
