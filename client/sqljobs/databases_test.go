//go:build databases

package sqljobs_test

import "github.com/carillon-scheduler/carillon/client/sqljobs"

func init() { dialects = []sqljobs.Dialect{sqljobs.PostgreSQL, sqljobs.MySQL} }
