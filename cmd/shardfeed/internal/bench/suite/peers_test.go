package suite

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/shards"
)

// fakePeerEnv is the environment variable that makes the test binary act as a peer (a competing loader). Its value is
// the fault to simulate, or "none".
const fakePeerEnv = "SHARDFEED_FAKE_PEER"

func init() {
	if os.Getenv(fakePeerEnv) != "" {
		runFakePeer(os.Getenv(fakePeerEnv), os.Args[2], os.Args[3], os.Args[4:])
		os.Exit(0)
	}
}

// runFakePeer imitates a competing loader's benchmark script on stdin and stdout, and simulates the given fault.
func runFakePeer(fault, work, name string, args []string) {
	digest := "00000000"
	switch fault {
	case "fails":
		fmt.Println(`{"error": "ModuleNotFoundError: No module named 'torch'"}`)
		return
	case "dies":
		fmt.Fprintln(os.Stderr, "one line\nIllegal instruction")
		os.Exit(3)
	case "hangs":
		<-time.After(time.Hour)
	case "prints":
		fmt.Println("Welcome!")
	case "prints without end":
		for {
			fmt.Print(strings.Repeat("x", 1<<16))
		}
	case "other samples":
	default:
		digest = expectedDigest(args)
	}
	fmt.Printf(`{"peer": %q, "version": "1.0", "setting": "%s %s", "seconds": 1e-3, "digest": %q}`+"\n", name, work, args[slices.Index(args, "--batch")+1], digest)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch fault {
		case "dies later":
			os.Exit(3)
		case "hangs later":
			<-time.After(time.Hour)
		}
		fmt.Printf(`{"seconds": %se-3}`+"\n", lines.Text())
	}
}

// expectedDigest reads the samples selected by the command-line arguments args, and returns their CRC-32.
func expectedDigest(args []string) string {
	f := flag.NewFlagSet("", flag.PanicOnError)
	data, order, size, check := f.String("data", "", ""), f.String("order", "", ""), f.Int("batch", 0, ""), f.Int("check", 0, "")
	f.Parse(args)
	set, err := shards.Open(*data, shards.Options{})
	if err != nil {
		panic(err)
	}
	text, err := os.ReadFile(*order)
	if err != nil {
		panic(err)
	}
	crc, steps := crc32.NewIEEE(), len(text)/8 / *size
	for k := range *check {
		samples := make([]int, *size)
		for i := range samples {
			samples[i] = int(binary.NativeEndian.Uint64(text[8*(k%steps**size+i):]))
		}
		b, err := set.Read(context.Background(), batch.Step{Samples: samples})
		if err != nil {
			panic(err)
		}
		image, label := b.Column("image").Data, b.Column("label").Data
		for i := range samples {
			crc.Write(image[i*784 : (i+1)*784])
			crc.Write(label[i : i+1])
		}
	}
	return fmt.Sprintf("%08x", crc.Sum32())
}

// compareWithFakePeer benchmarks the loader against a fake competing loader that simulates the given fault. It
// returns the results, and the reason for each skipped comparison.
func compareWithFakePeer(ctx context.Context, t *testing.T, fault string, timeout time.Duration) (results []Result, reasons []string, err error) {
	t.Setenv(fakePeerEnv, fault)
	c := Config{
		Workloads: []string{"mnist"}, Measures: []string{"load"}, Dir: t.TempDir(), Rows: 300, Time: time.Millisecond,
		Peers: &Peers{
			Names: []string{"torch"}, Python: os.Args[0], Script: os.Args[0], Patience: timeout,
			LeftOut: func(what string, why error) { reasons = append(reasons, what+": "+why.Error()) },
		},
	}
	for r, err := range c.Run(ctx) {
		if err != nil {
			return results, reasons, err
		}
		results = append(results, r)
	}
	return results, reasons, nil
}

func TestRunComparesWithPeerLoader(t *testing.T) {
	results, reasons, err := compareWithFakePeer(t.Context(), t, "none", 0)
	if err != nil || reasons != nil || len(results) != 1 {
		t.Fatalf("got error %v, skipped %q and results %v; want only one result", err, reasons, results)
	}
	r, size := results[0], 0.0
	if fmt.Sscanf(r.Against, "torch 1.0, load %g", &size); size < 1 || r.Workload != "mnist" || r.Measure != "load/loader" {
		t.Errorf("result %+v, want one for load/loader on mnist against torch", r)
	}
	if per := r.AgainstValue / size; per < 999 || per > 1001 || r.Ratio <= 0 {
		t.Errorf("%+v: want a peer that takes 1 ms for a batch", r)
	}
}

// If a peer (a competing loader) fails, Run skips that comparison and reports the reason, but returns no error.
func TestFailingPeerIsSkipped(t *testing.T) {
	long.Test(t)
	for fault, why := range map[string]string{
		"fails":              "No module named 'torch'",
		"dies":               `subprocess exited (exit status 3); last line of stderr: "Illegal instruction"`,
		"dies later":         "subprocess exited (exit status 3)",
		"hangs":              "did not respond within 1s",
		"hangs later":        "did not respond within 1s",
		"prints":             `invalid response "Welcome!`,
		"prints without end": `invalid response "xxx`,
		"other samples":      `CRC-32 is "00000000", expected`,
	} {
		t.Run(fault, func(t *testing.T) {
			timeout := time.Duration(0)
			if strings.HasPrefix(fault, "hangs") {
				timeout = time.Second
			}
			results, reasons, err := compareWithFakePeer(t.Context(), t, fault, timeout)
			if err != nil || results != nil {
				t.Errorf("got error %v and results %v, want neither", err, results)
			}
			if len(reasons) != 1 || !strings.HasPrefix(reasons[0], "torch (load/loader, mnist): ") || !strings.Contains(reasons[0], why) {
				t.Errorf("left out: %q, want the reason %q", reasons, why)
			}
		})
	}
}

// If the context is canceled, Run neither waits for a hung peer process nor reports it as failed.
func TestCancellationInterruptsPeer(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(100*time.Millisecond, cancel)
	results, reasons, err := compareWithFakePeer(ctx, t, "hangs", 0)
	if !errors.Is(err, context.Canceled) || results != nil || reasons != nil {
		t.Errorf("got error %v, skipped %q and results %v; want only context.Canceled", err, reasons, results)
	}
}

func TestValidateRejectsMissingPythonOrUnknownPeer(t *testing.T) {
	for want, peers := range map[string]*Peers{
		"run bench/peers/setup":                {Python: t.TempDir() + "/python"},
		"run.py":                               {Python: os.Args[0]},
		`unknown baseline system "tensorflow"`: {Python: os.Args[0], Script: os.Args[0], Names: []string{"tensorflow"}},
	} {
		if err := (Config{Peers: peers}).Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Validate returned error %v, want one containing %q", err, want)
		}
	}
}
