package pgxjobs

import "github.com/carillon-scheduler/carillon/client/sqljobs"

// ForgetWarnings lets a repeated test see its warnings again.
func ForgetWarnings() { postgres = sqljobs.New(sqljobs.PostgreSQL) }
