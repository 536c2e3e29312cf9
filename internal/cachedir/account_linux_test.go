package cachedir

import (
	"os"
	"path/filepath"
	"testing"
)

func accounts(t *testing.T, root string) (a, b *Account) {
	open := func() *Account {
		a, err := OpenAccount(filepath.Join(root, "csv-0123456789abcdef"), 100)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(a.Close)
		return a
	}
	return open(), open()
}

func TestReserve(t *testing.T) {
	root := t.TempDir()
	a, b := accounts(t, root)
	reserve := func(a *Account, part string, bytes int64, urgency Urgency, want int64) {
		t.Helper()
		if got := a.Reserve([]Claim{{filepath.Join(root, part), bytes}}, urgency); got != want {
			t.Fatalf("%s lacks %d bytes, want %d", part, got, want)
		}
	}
	reserve(a, "shared", 60, Ahead, 0)
	reserve(b, "shared", 60, Ahead, 0)
	reserve(b, "large", 70, Waiting, 30)
	if d := a.Demand(); d.Bytes != 30 || d.Urgency != Waiting {
		t.Errorf("the demand is %+v", d)
	}
	reserve(a, "later", 10, Starved, 40)
	a.ledger.file.Close() // as if its process were killed
	a.ledger = ledger{}
	reserve(b, "large", 70, Waiting, 0)
	b.Close()
	if left, _ := os.ReadDir(root); len(left) > 0 {
		t.Errorf("the last account leaves %v", left)
	}
}

func TestLedgerKeepsForeignFile(t *testing.T) {
	root := t.TempDir()
	name := filepath.Join(root, ledgerName)
	if err := os.WriteFile(name, []byte("mine"), 0o666); err != nil {
		t.Fatal(err)
	}
	a, b := accounts(t, root)
	if _, ok := a.Try(filepath.Join(root, "large"), 101); ok {
		t.Error("without a ledger, the budget is ignored")
	}
	a.Close()
	b.Close()
	if text, err := os.ReadFile(name); string(text) != "mine" {
		t.Errorf("the file has %q: %v", text, err)
	}
}
