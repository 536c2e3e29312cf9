package cachedir

import (
	"os"
	"path/filepath"
	"testing"
)

func TestRunLastsWhileAnyoneHasJoinedIt(t *testing.T) {
	root := filepath.ToSlash(t.TempDir())
	entry := root + "/csv-0123456789abcdef"
	first, leaveFirst := JoinRun(root, 0, "/data")
	if err := RecordEvictable(entry, "/data", nil); err != nil {
		t.Fatal(err)
	}
	second, leaveSecond := JoinRun(root, 0, "/data")
	leaveFirst()
	third, leaveThird := JoinRun(root, 0, "/data")
	if _, err := os.Stat(entry); second != first || third != first || err != nil {
		t.Errorf("overlapping callers got the IDs %s, %s and %s, and their entry has the error %v", first, second, third, err)
	}
	leaveSecond()
	leaveThird()

	later, leave := JoinRun(root, 0, "/data")
	defer leave()
	if _, err := os.Stat(entry); later == first || err == nil {
		t.Errorf("a later run got the ID %s after %s, and the earlier entry has the error %v; want a new ID and no entry", later, first, err)
	}
}
