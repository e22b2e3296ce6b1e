package cli

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/objstore"
	"github.com/carillon-scheduler/carillon/cli/internal/backups"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func backupMust(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startForBackup starts a server with eight small jobs and a queue, in an empty working directory that has backup.key.
func startForBackup(t *testing.T) realServer {
	s := startReal(t)
	unsetenv(t, "CARILLON_ENCRYPTION_KEY_FILE")
	t.Chdir(t.TempDir())
	saveText(t, "backup.key", strings.Repeat("ab", 32))
	s.must(words("queues create mail")...)
	for i := range 4 {
		s.must("jobs", "create", "--id", fmt.Sprint("once", i), "--in", fmt.Sprint(i, "h"))
		s.must("jobs", "create", "--id", fmt.Sprint("cron", i), "--cron", "* * * * *", "--queue", "mail")
	}
	s.Advance(3 * time.Minute)
	return s
}

// fillOneShard adds four jobs with incompressible payloads for each MiB, and returns the last payload.
func (s realServer) fillOneShard(mebibytes int) (payload []byte) {
	for i := range 4 * mebibytes {
		payload = make([]byte, 256<<10)
		_, _ = rand.Read(payload)
		_, err := s.Client().Create(s.t.Context(), client.Job{ID: fmt.Sprint("{big}", i), Schedule: client.After(time.Hour), Payload: payload})
		backupMust(s.t, err)
	}
	return payload
}

// backupHook sees each request of a backup before the server does. call is the method's name, or "next page" for a shard's later
// pages. A response that it returns replaces the server's.
type backupHook func(call string) *http.Response

func (h backupHook) Do(req *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}
	req.Body = io.NopCloser(bytes.NewReader(body))
	call := filepath.Base(req.URL.Path)
	if call == "ExportShard" && len(body) > 20 { // it has a page token
		call = "next page"
	}
	if res := h(call); res != nil {
		return res, nil
	}
	req.Close = true
	return http.DefaultClient.Do(req)
}

// createHooked runs backup create and checks its exit code and output.
func (s realServer) createHooked(ctx context.Context, flags string, hook backupHook, wantCode int, pattern string) {
	s.t.Helper()
	out := &launch.Log{}
	p := &invocation{stdout: out, stderr: out, transport: hook}
	code := p.run(ctx, words("carillon --addr "+s.Addr+" backup create "+flags))
	if code != wantCode || !regexp.MustCompile(pattern).MatchString(out.String()) {
		s.t.Errorf("%s: exit %d, want %d and %q:\n%s", flags, code, wantCode, pattern, out)
	}
}

// wantVerify runs backup verify, which is given no server, and checks its exit code and output.
func wantVerify(t *testing.T, flags string, wantCode int, pattern string) string {
	t.Helper()
	code, out := runWords(t.Context(), words("backup verify "+flags)...)
	if code != wantCode || !regexp.MustCompile(pattern).MatchString(out) {
		t.Errorf("verify %s: exit %d, want %d and %q:\n%s", flags, code, wantCode, pattern, out)
	}
	return out
}

// filesContain reports whether any file below dir contains text.
func filesContain(t *testing.T, dir string, text []byte) (found bool) {
	backupMust(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		found = found || bytes.Contains(content, text)
		return err
	}))
	return found
}

func TestABackupVerifiesAndIsNeverOverwritten(t *testing.T) {
	s := startForBackup(t)
	var created backups.CreateReport
	backupMust(t, json.Unmarshal([]byte(s.must(words("backup create --to b -o json")...)), &created))
	if created.Jobs != 8 || created.Shards != 4 || created.ControlRecords == 0 || !created.RecoveryPoint.Equal(s.Now()) {
		t.Errorf("created %+v", created)
	}
	s.wantLine("backup create --to b", exit.Failed, "already holds a backup")
	backupMust(t, os.Mkdir("scratch", 0o700))
	var verified backups.VerifyReport
	backupMust(t, json.Unmarshal([]byte(wantVerify(t, "--from b --temp-dir scratch -o json", exit.OK, `"problems": \[\]`)), &verified))
	if verified.Summary != created.Summary || verified.Result != "ok" {
		t.Errorf("verified %+v, created %+v", verified, created)
	}
	backupMust(t, os.Remove("scratch")) // it must be empty
	wantVerify(t, "--from b --temp-dir scratch", exit.Failed, "create a temporary store")
	wantVerify(t, "--from b", exit.OK, `(?s)jobs +8\n.*result +ok\n$`)
	wantVerify(t, "--from nowhere", exit.Failed, "there is no backup")
}

func TestAnEncryptedBackupNeedsItsKeyExceptForChecksums(t *testing.T) {
	s := startForBackup(t)
	marker := s.fillOneShard(1)[1000:1032]
	s.wantLine("backup create --to plain", exit.OK, `encryption +none`)
	s.wantLine("backup create --to b --encryption-key-file backup.key", exit.OK, `encryption +key`)
	if plain, encrypted := filesContain(t, "plain", marker), filesContain(t, "b", marker); !plain || encrypted {
		t.Errorf("the payload is visible without encryption: %t, and with it: %t", plain, encrypted)
	}
	saveText(t, "wrong.key", strings.Repeat("cd", 32))
	wantVerify(t, "--from b --encryption-key-file backup.key", exit.OK, `result +ok`)
	wantVerify(t, "--from b --encryption-key-file wrong.key", exit.Failed, "the key does not match")
	wantVerify(t, "--from b", exit.Usage, "is encrypted.*--encryption-key-file.*--checksums-only")
	wantVerify(t, "--from b --checksums-only", exit.OK, `checked +checksums only`)
}

func TestVerifyListsEveryDamagedFile(t *testing.T) {
	s := startForBackup(t)
	s.must(words("backup create --to b")...)
	content, err := os.ReadFile("b/shard-00003.zst")
	backupMust(t, err)
	content[len(content)/2] ^= 1
	saveText(t, "b/shard-00003.zst", string(content))
	backupMust(t, os.Truncate("b/shard-00001.zst", 10))
	backupMust(t, os.Remove("b/shard-00002.zst"))
	for _, flags := range []string{"", " --checksums-only"} {
		wantVerify(t, "--from b"+flags, exit.Failed, `(?s)result +damaged.*00001.zst has 10 bytes.*00002.zst is missing.*00003.zst does not match`)
		wantVerify(t, "--from b -o json"+flags, exit.Failed, `"problemCount": 3`)
	}
}

// rewriteBackup copies the backup in directory "b" with valid checksums, but without the rows of kind drop, and with the slot map and
// shard descriptions that change leaves.
func rewriteBackup(t *testing.T, to string, drop byte, change func(*archive.Description)) {
	ctx := t.Context()
	source, err := objstore.ParseLocation("b", objstore.S3Options{})
	backupMust(t, err)
	target, err := objstore.ParseLocation(to, objstore.S3Options{})
	backupMust(t, err)
	r, err := archive.Open(ctx, source, archive.Keys{})
	backupMust(t, err)
	w, err := archive.Create(ctx, target, archive.Keys{})
	backupMust(t, err)
	description := r.Description()
	change(&description)
	for _, shard := range description.Shards {
		backupMust(t, w.WriteShard(ctx, shard.ID, func(rows io.Writer) (archive.Shard, error) {
			err := r.ReadShard(ctx, shard.ID, func(key, value []byte) error {
				if key[0] == drop {
					shard.Rows--
					return nil
				}
				row := append(binary.AppendUvarint(nil, uint64(len(key))), key...)
				_, err := rows.Write(append(binary.AppendUvarint(row, uint64(len(value))), value...))
				return err
			})
			return shard, err
		}))
	}
	backupMust(t, w.WriteControl(ctx, func(add func(*carillonv1.ControlRecord) error) error { return r.ReadControl(ctx, add) }))
	_, err = w.Finish(ctx, &carillonv1.GetBackupLayoutResponse{Slots: description.Slots})
	backupMust(t, err)
}

func TestVerifyFindsInconsistentDataInIntactFiles(t *testing.T) {
	s := startForBackup(t)
	for i := range 250 { // more than two pages of the check of slots
		_, err := s.Client().Create(t.Context(), client.Job{ID: fmt.Sprint("{one}", i), Schedule: client.After(time.Hour)})
		backupMust(t, err)
	}
	s.must(words("backup create --to b")...)

	rewriteBackup(t, "timers", 't', func(*archive.Description) {})
	wantVerify(t, "--from timers", exit.Failed, `(?s)result +inconsistent.*\.zst +timer .*cluster repair`)
	wantVerify(t, "--from timers --checksums-only", exit.OK, `result +ok`)

	rewriteBackup(t, "slots", 0, func(d *archive.Description) {
		for slot, shard := range d.Slots {
			d.Slots[slot] = shard%4 + 1
		}
	})
	wantVerify(t, "--from slots", exit.Failed, `(?s)\.zst +slot +job "cron.*\nand \d+ more\n`)
	wantVerify(t, "--from slots -o json", exit.Failed, `"problemCount": 258,`)

	rewriteBackup(t, "count", 0, func(d *archive.Description) { d.Shards[0].Jobs++ })
	wantVerify(t, "--from count", exit.Failed, `but the manifest says`)

	rewriteBackup(t, "level", 0, func(d *archive.Description) { d.Shards[0].Level = 1000 })
	wantVerify(t, "--from level", exit.Failed, `level 1000.*use a newer carillon`)
}

func TestAnInterruptedBackupIsNotTakenForAWholeOne(t *testing.T) {
	s := startForBackup(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	// Without this flag, the check for encryption would make the same call before the backup begins.
	s.createHooked(ctx, "--to b --allow-unencrypted", func(call string) *http.Response {
		if call == "ExportControlRecords" {
			backupMust(t, os.CopyFS("killed", os.DirFS("b"))) // what a process that is killed now leaves behind
			cancel()
		}
		return nil
	}, exit.Interrupted, "interrupted")
	wantVerify(t, "--from killed", exit.Failed, "the backup is incomplete")
	s.wantLine("backup create --to killed", exit.Failed, "still running or was interrupted")
	backupMust(t, os.Remove("killed/started")) // as in a partial copy
	wantVerify(t, "--from killed", exit.Failed, "the backup is incomplete")
	wantVerify(t, "--from b", exit.Failed, "there is no backup")
	if last := s.lastBackupMetric(); last != 0 {
		t.Errorf("the metric is %f without a complete backup", last)
	}

	s.must(words("backup create --to b")...)
	if last := s.lastBackupMetric(); int64(last) != s.Now().Unix() {
		t.Errorf("the metric is %f, want %d", last, s.Now().Unix())
	}
}

func (s realServer) lastBackupMetric() float64 {
	body, _ := s.restCall(http.MethodGet, "/metrics", "")
	match := regexp.MustCompile(`(?m)^carillon_backup_last_success_timestamp_seconds\S* (\S+)$`).FindStringSubmatch(body)
	if match == nil {
		s.t.Fatalf("the metric is missing from %.200s", body)
	}
	value, err := strconv.ParseFloat(match[1], 64)
	backupMust(s.t, err)
	return value
}

func TestAShardWhoseSnapshotIsLostIsReadAgain(t *testing.T) {
	s := startForBackup(t)
	s.fillOneShard(2)
	losing := func(times int) backupHook {
		return func(call string) *http.Response {
			if call != "next page" || times == 0 {
				return nil
			}
			times--
			w := httptest.NewRecorder()
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusConflict)
			fmt.Fprint(w, `{"code": "aborted", "message": "the snapshot is gone"}`)
			return w.Result()
		}
	}
	s.createHooked(t.Context(), "--to b -o json", losing(backups.MaxBackupAttempts-1), exit.OK, `(?s)reading shard \d again.*"restarts": 4`)
	wantVerify(t, "--from b", exit.OK, `jobs +16\n`)
	s.createHooked(t.Context(), "--to c", losing(backups.MaxBackupAttempts), exit.Failed, "gave up after 5 attempts")
	wantVerify(t, "--from c", exit.Failed, "there is no backup")
}

func TestRateLimitsABackup(t *testing.T) {
	testtier.Slow(t)
	s := startForBackup(t)
	s.fillOneShard(1)
	began := time.Now()
	s.must(words("backup create --to b --rate 512KiB")...)
	if took := time.Since(began); took < time.Second { // the first second's worth is not delayed
		t.Errorf("more than 1 MiB was read in %s", took)
	}
	s.wantLine("backup create --to unlimited --rate 0", exit.OK, `jobs +12\n`)
	s.wantLine("backup create --to slow --rate 131071B", exit.Usage, "--rate must be at least 128")
	startReal(t).wantLine("backup create --to slow --rate 128KiB", exit.OK, `jobs +0\n`)
}

func TestAKeyGivenForAPlainBackupIsRefused(t *testing.T) {
	s := startForBackup(t)
	s.must(words("backup create --to plain")...)
	s.must(words("backup create --to encrypted --encryption-key-file backup.key")...)
	for line, want := range map[string]int{
		"verify --from plain --encryption-key-file backup.key":                      exit.Failed,
		"verify --from plain --encryption-key-file backup.key --checksums-only":     exit.Failed,
		"restore --from plain --encryption-key-file backup.key --data restored":     exit.Failed,
		"verify --from plain --checksums-only":                                      exit.OK,
		"verify --from encrypted --encryption-key-file backup.key --checksums-only": exit.OK,
	} {
		code, out := runWords(t.Context(), words("backup "+line)...)
		if code != want || strings.Contains(out, "neither encrypted nor authenticated") != (want == exit.Failed) {
			t.Errorf("%s: exit %d, want %d:\n%s", line, code, want, out)
		}
	}
}
