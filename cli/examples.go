package cli

import (
	"maps"
	"strings"
)

// withExamples returns a command's description followed by its examples. The name is the command's full path, such as
// "carillon jobs create".
func withExamples(description, name string) string {
	text := strings.TrimSpace(description + "\n\nExamples:")
	for line := range strings.Lines(examples[name]) {
		text += "\n  " + strings.TrimSpace(line)
	}
	return text
}

// examples holds the worked examples in each command's help, as shell comments and command lines.
// TestEveryCommandHasAValidExample checks them against the commands' flags and arguments.
var examples = merged(
	generalExamples, accessExamples, auditExamples, certsExamples, encryptionExamples, contextExamples,
	backlogExamples, resultExamples, activityExamples, loadExamples, convertExamples,
	eventsExamples, backupExamples, restoreExamples, quarantineExamples, reconcileExamples, repairExamples,
)

func merged(parts ...map[string]string) map[string]string {
	all := map[string]string{}
	for _, part := range parts {
		maps.Copy(all, part)
	}
	return all
}

var generalExamples = map[string]string{
	"carillon": `# Start a server.
		carillon serve
		# In another terminal, create a job and run it with a worker.
		carillon jobs create --in 5s --payload hello
		carillon work --queue default -- cat`,
	"carillon serve": `# Run a single node on 127.0.0.1:7070.
		carillon serve --data ./carillon-data
		# Take the settings from a file, except for the log level.
		carillon serve --config /etc/carillon/carillon.yaml --log-level debug
		# Run the first node of a three-node cluster.
		carillon serve --name n1 --listen 10.0.0.1:7070 --insecure --cluster-secret-file secret \
		--peers n1=10.0.0.1:7070,n2=10.0.0.2:7070,n3=10.0.0.3:7070`,
	"carillon demo": `# See Carillon at work without any setup.
		carillon demo
		# Keep it running with example activity, and open http://127.0.0.1:7070/console/ in a browser.
		carillon demo --keep --listen 127.0.0.1:7070`,
	"carillon work": `# Run a script for each execution in the mail queue, four at a time.
		carillon work --queue mail --concurrency 4 --timeout 5m -- ./send-mail.sh`,
	"carillon relay": `# Post the executions of the hooks queue as signed webhooks.
		carillon relay --queue hooks --url https://example.com/hook --secret-file hook.secret`,
	"carillon bench": `# Measure lateness with 1,000 jobs due per second.
		carillon bench lateness --rate 1000 --for 30s`,
	"carillon apply": `# Preview the changes, then apply them.
		carillon apply -f jobs.yaml --dry-run
		carillon apply -f jobs.yaml
		# Also delete the team's jobs that are no longer in the directory.
		carillon apply -f jobs/ --prune -l team=billing`,
	"carillon jobs": `# Create an hourly job, then see how it ran.
		carillon jobs create --id report --every 1h
		carillon jobs history report`,
	"carillon jobs create": `# Send a reminder in 90 minutes.
		carillon jobs create --in 90m --queue mail --payload 'Your trial ends today'
		# Run at 02:30 Berlin time on weekdays.
		carillon jobs create --id report --cron '30 2 * * MON-FRI' --zone Europe/Berlin
		# Enqueue a sync now, unless one is already waiting or running.
		carillon jobs create --unique-key sync-42
		# Rebuild an index 30 seconds after the last of a burst of edits.
		carillon jobs create --debounce-key index-42 --in 30s
		# Enqueue a job and wait for its result.
		carillon jobs create --queue sums --payload-json '{"numbers": [1, 2]}' --wait`,
	"carillon jobs get": `# Show a job and its next fire times as JSON.
		carillon jobs get report -o json`,
	"carillon jobs list": `# List the billing team's paused jobs.
		carillon jobs list --state paused --label team=billing`,
	"carillon jobs update": `# Move a cron job to 03:00, keeping its time zone.
		carillon jobs update report --cron '0 3 * * *'
		# Reset the priority to its default.
		carillon jobs update report --clear priority`,
	"carillon jobs put": `# Ensure that the job exists with exactly this definition.
		carillon jobs put cleanup --every 15m --queue maintenance`,
	"carillon jobs pause": `# Pause for two hours and skip the occurrences missed meanwhile.
		carillon jobs pause report --until 2h --resume none --reason 'database migration'`,
	"carillon jobs resume": `# Resume and run only the latest missed occurrence.
		carillon jobs resume report --rule latest`,
	"carillon jobs trigger": `# Run a job now; repeating the command does not run it twice.
		carillon jobs trigger report --idempotency-key release-42`,
	"carillon jobs history": `# Show up to 20 entries of a job's history.
		carillon jobs history report --limit 20`,
	"carillon jobs occurrences": `# Find out why a job did not run in the last day.
		carillon jobs occurrences report --from -24h`,
	"carillon jobs backfill": `# Run the occurrences of one week, one at a time.
		carillon jobs backfill report --id week-10 --from 2026-03-02 --to 2026-03-08 --overlap queue-all`,
	"carillon jobs cancel-backfill": `# Cancel the backfill week-10 of the job report.
		carillon jobs cancel-backfill report --id week-10`,
	"carillon jobs import": `# Import a file with lines such as {"id": "welcome-17", "schedule": {"delay": "60s"}}
		carillon jobs import jobs.jsonl`,
	"carillon jobs export": `# Save the billing team's jobs to a file.
		carillon jobs export -l team=billing > billing.yaml`,
	"carillon schedule": `# Check a cron expression before you use it.
		carillon schedule preview --cron '0 9 * * MON-FRI'`,
	"carillon schedule preview": `# See how daylight saving time affects a job at 02:30.
		carillon schedule preview --cron '30 2 * * *' --zone Europe/Berlin --after 2027-03-26T00:00:00Z -n 5
		# Try another time zone for an existing job.
		carillon schedule preview --job report --zone America/New_York`,
	"carillon schedule zone-changes": `# After an upgrade, list the affected jobs of all tenants.
		carillon schedule zone-changes --all-tenants`,
	"carillon executions": `# List the executions that are running now.
		carillon executions list --state leased`,
	"carillon executions get": `# Show the attempts and result of an execution; 'executions list' prints the IDs.
		carillon executions get "$EXECUTION_ID"`,
	"carillon executions list": `# List the executions in the mail queue that are waiting for a retry.
		carillon executions list --queue mail --state retrying`,
	"carillon dead-letters": `# Review the mail queue's dead letters, then retry them.
		carillon dead-letters list --queue mail
		carillon dead-letters requeue --queue mail`,
	"carillon dead-letters list": `# List the dead letters whose error mentions a timeout.
		carillon dead-letters list --error-contains timeout`,
	"carillon dead-letters groups": `# See which errors caused the mail queue's dead letters.
		carillon dead-letters groups --queue mail`,
	"carillon dead-letters export": `# Save the mail queue's dead letters to a file.
		carillon dead-letters export --queue mail > dead.jsonl`,
	"carillon dead-letters requeue": `# Retry a job's dead letters in another queue.
		carillon dead-letters requeue --job report --to-queue slow`,
	"carillon dead-letters purge": `# Delete the dead letters that are more than seven days old.
		carillon dead-letters purge --before -7d`,
	"carillon queues": `# Limit the mail queue to 100 starts per second.
		carillon queues create mail --rate 100/s`,
	"carillon queues create": `# Allow 20 executions at once and 100 starts per second.
		carillon queues create mail --concurrency 20 --rate 100/s`,
	"carillon queues get": `# Show the settings of the mail queue.
		carillon queues get mail`,
	"carillon queues list": `# Show the backlog of every queue.
		carillon queues list --limit 0`,
	"carillon queues update": `# Raise the concurrency limit and remove the rate limit.
		carillon queues update mail --concurrency 50 --clear rate`,
	"carillon queues pause": `# Pause the mail queue for 30 minutes.
		carillon queues pause mail --until 30m --reason 'provider outage'`,
	"carillon queues resume": `# Resume and run every missed occurrence.
		carillon queues resume mail --rule all`,
	"carillon queues drain": `# Drain the mail queue and wait up to an hour for it to empty.
		carillon queues drain mail --wait --timeout 1h`,
	"carillon queues undrain": `# Accept new work in the mail queue again.
		carillon queues undrain mail`,
	"carillon queues delete": `# Return the mail queue to the default settings.
		carillon queues delete mail`,
	"carillon tenants": `# Give a tenant a quota, then check its usage.
		carillon tenants create acme --max-pending 100000
		carillon tenants get acme`,
	"carillon tenants create": `# Give a tenant twice the default share of workers and a storage quota.
		carillon tenants create acme --weight 2 --max-stored 2GiB`,
	"carillon tenants get": `# Show the settings and quota usage of the tenant acme.
		carillon tenants get acme`,
	"carillon tenants list": `# List all tenants with settings as JSON.
		carillon tenants list --limit 0 -o json`,
	"carillon tenants update": `# Set a rate limit and remove the storage quota.
		carillon tenants update acme --rate 50/s --clear max-stored`,
	"carillon tenants pause": `# Pause all jobs of the tenant acme.
		carillon tenants pause acme --reason 'account suspended'`,
	"carillon tenants resume": `# Resume and skip the missed occurrences.
		carillon tenants resume acme --rule none`,
	"carillon tenants delete": `# Delete the tenant acme and wait up to ten minutes for its data to be removed.
		carillon tenants delete acme --timeout 10m`,
	"carillon pause": `# Pause the jobs that use a database, then resume them.
		carillon pause create --id db-upgrade --label db=orders
		carillon pause delete db-upgrade`,
	"carillon pause create": `# Pause the jobs labelled db=orders for two hours.
		carillon pause create --id db-upgrade --label db=orders --until 2h`,
	"carillon pause get": `# Show the rule db-upgrade.
		carillon pause get db-upgrade`,
	"carillon pause list": `# See which pause rules exist.
		carillon pause list`,
	"carillon pause delete": `# End the pause and run each job's latest missed occurrence.
		carillon pause delete db-upgrade --rule latest`,
	"carillon cluster": `# Check the health of the cluster.
		carillon cluster status`,
	"carillon cluster status": `# Include every shard and the five largest tenants.
		carillon cluster status --shards --tenants 5`,
	"carillon cluster verify": `# Verify shards 3 and 4.
		carillon cluster verify --shard 3 --shard 4`,
	"carillon cluster rescue": `# Recover from the disk of the stopped node n1, after copying the directory.
		carillon cluster rescue --data /var/lib/carillon/n1`,
	"carillon cluster local": `# Run three nodes on ports 7070 to 7072.
		carillon cluster local --nodes 3 --port 7070`,
	"carillon cluster transfer": `# Make n2 the leader of shard 3.
		carillon cluster transfer --shard 3 --to n2
		# Spread the shards that n1 leads over the other nodes.
		carillon cluster transfer --from n1`,
	"carillon cluster drain": `# Prepare n2 for maintenance.
		carillon cluster drain n2`,
	"carillon cluster undrain": `# Return n2 to service after maintenance.
		carillon cluster undrain n2`,
	"carillon cluster remove-node": `# Drain n4, then remove it.
		carillon cluster drain n4
		carillon cluster remove-node n4`,
	"carillon cluster replace-store": `# Rebuild the replicas of n3 after its disk has failed.
		carillon cluster replace-store n3`,
	"carillon clock": `# Skip ahead one day on a server that was started with --virtual-clock.
		carillon clock advance 24h`,
	"carillon clock show": `# Show the time and whether the clock is virtual.
		carillon clock show`,
	"carillon clock advance": `# Fire everything that is due in the next seven days.
		carillon clock advance 7d`,
	"carillon clock set": `# Fire everything that is due up to the given time.
		carillon clock set 2027-03-28T03:00:00Z`,
	"carillon version": `# Print the version as JSON.
		carillon version -o json`,
	"carillon completion": `# Enable completion in the current bash session.
		source <(carillon completion bash)`,
	"carillon completion bash": `# Add this line to ~/.bashrc
		source <(carillon completion bash)`,
	"carillon completion zsh": `# Add this line to ~/.zshrc
		source <(carillon completion zsh)`,
	"carillon completion fish": `# Add this line to ~/.config/fish/config.fish
		carillon completion fish | source`,
}
