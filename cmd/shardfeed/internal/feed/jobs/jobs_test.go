package jobs

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/shardfeed/shardfeed/batch"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// fakeWorker simulates a Python worker that receives jobs from a Queue and sends back results.
type fakeWorker struct {
	net.Conn
	jobs chan string
}

// registerWorker registers a fake worker with q, and requests its first job.
func registerWorker(t *testing.T, q *Queue, number int) fakeWorker {
	ours, theirs := net.Pipe()
	w := fakeWorker{ours, make(chan string, 1)}
	go q.Register(t.Context(), number, theirs, func(job ...[]byte) { w.jobs <- string(job[0]) })()
	w.sendResult("")
	return w
}

func (w fakeWorker) sendResult(result string) error {
	_, err := w.Write(append(binary.NativeEndian.AppendUint64(nil, uint64(len(result))), result...))
	return err
}

// submit adds a job to q, and returns a channel that receives the job's result or error message.
// The job named "trial" is a trial.
func submit(ctx context.Context, q *Queue, name string) <-chan string {
	done := make(chan string, 1)
	go func() {
		result, err := q.submitAndWait(ctx, "doing "+name, name == "trial", []byte(name))
		if err != nil {
			result = []byte(err.Error())
		}
		done <- string(result)
	}()
	synctest.Wait()
	return done
}

func requireEqual(t *testing.T, got, want string) {
	t.Helper()
	if got != want {
		t.Fatalf("got %q, want %q", got, want)
	}
}

func TestJobsAreDispatchedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		cancelled, cancel := context.WithCancel(t.Context())
		a, b, c := submit(t.Context(), &q, "a"), submit(cancelled, &q, "b"), submit(t.Context(), &q, "c")
		requireEqual(t, q.DescribePending(), "a worker to start doing a")
		cancel()
		requireEqual(t, <-b, "context canceled")
		w := registerWorker(t, &q, 0)
		requireEqual(t, <-w.jobs, "a")
		requireEqual(t, q.DescribePending(), "doing a")
		w.sendResult("A")
		requireEqual(t, <-w.jobs, "c")
		w.sendResult("C")
		requireEqual(t, <-a+<-c, "AC")
		requireEqual(t, q.DescribePending(), "")
	})
}

func TestJobIsRequeuedWhenWorkerExits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		first := registerWorker(t, &q, 0)
		a := submit(t.Context(), &q, "a")
		second := registerWorker(t, &q, 1)
		ctx, stop := q.Watch(t.Context())
		defer stop()
		first.Close()
		<-ctx.Done()
		ended, ok := errors.AsType[*WorkerExitError](Cause(ctx, ctx.Err()))
		if !ok || ended.Job != "doing a" {
			t.Fatalf("got cause %v, want a WorkerExitError for job a", context.Cause(ctx))
		}
		synctest.Wait()
		if second.sendResult("") == nil {
			t.Error("the other worker wasn't dismissed")
		}

		next := registerWorker(t, &q, 0)
		ctx, stop = q.Watch(t.Context())
		defer stop()
		requireEqual(t, <-next.jobs, "a")
		next.sendResult("A")
		requireEqual(t, <-a, "A")
		if ctx.Err() != nil {
			t.Error(context.Cause(ctx))
		}
		next.Close() // the exit of an idle worker must be detected too
		<-ctx.Done()
	})
}

// When the main process takes over from the workers, or disconnects in the middle of a job, the job is dispatched
// again and no failure is reported.
func TestExpectedDisconnectsAreNotFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		a := submit(t.Context(), &q, "a")
		requireEqual(t, <-registerWorker(t, &q, 0).jobs, "a")
		ctx, stop := q.Watch(t.Context())
		defer stop()
		loop := registerWorker(t, &q, MainProcess)
		requireEqual(t, <-loop.jobs, "a")
		loop.Close()
		synctest.Wait()
		loop = registerWorker(t, &q, MainProcess)
		requireEqual(t, <-loop.jobs, "a")
		loop.sendResult("A")
		requireEqual(t, <-a, "A")
		if ctx.Err() != nil {
			t.Error(context.Cause(ctx))
		}
	})
}

// encodeResult encodes a worker's result message: a JSON header, followed by the offsets and data of each column.
func encodeResult(header string, columns ...batch.Column) []byte {
	message := appendSection(nil, []byte(header))
	for _, c := range columns {
		message = appendSection(appendSection(message, batch.Values("", c.Offsets).Data), c.Data)
	}
	return message
}

const twoColumns = `{"Columns": [{"name": "a", "type": "int32"}, {"name": "b", "type": "uint8"}], "Bad": [{"Row": 2}]}`

var (
	columnA = batch.Ragged("a", [][]int32{{1, 2, 3}, {}})
	columnB = batch.Ragged("b", [][]uint8{{4}, {5, 6}})
)

func TestParseResult(t *testing.T) {
	whole := encodeResult(twoColumns, columnA, columnB)
	r, columns, err := parseResult(whole, 3)
	if err != nil || len(r.Bad) != 1 || len(columns) != 2 {
		t.Fatalf("parseResult = %v, %v, %v; want 1 bad row and 2 columns", r, columns, err)
	}
	if !slices.Equal(batch.View[int32](columns[0].Row(0)), []int32{1, 2, 3}) || string(columns[1].Row(1).Data) != "\x05\x06" {
		t.Errorf("got columns %v, want a[0] = [1 2 3] and b[1] = [5 6]", columns)
	}
	unsorted := columnB
	unsorted.Offsets = []int32{0, 4, 3}
	malformed := [][]byte{
		encodeResult(twoColumns, columnA, unsorted),
		encodeResult(twoColumns, columnB, columnB),
		encodeResult(twoColumns, columnA, batch.Ragged("b", [][]uint8{{4}})),
		encodeResult(twoColumns, columnA, columnB, columnB),
		encodeResult(`{"Columns": [{"name": "a"}]}`, columnB),
		encodeResult(`{"Bad": [{"Row": 3}]}`),
	}
	for n := range whole {
		malformed = append(malformed, whole[:n])
	}
	for _, message := range malformed {
		if _, _, err := parseResult(message, 3); !errors.Is(err, errMalformed) {
			t.Errorf("parseResult(%q) returned error %v, want errMalformed", message, err)
		}
	}
}

func FuzzParseResult(f *testing.F) {
	f.Add(encodeResult(twoColumns, columnA, columnB))
	f.Add(encodeResult(`{}`))
	f.Fuzz(func(t *testing.T, message []byte) {
		_, columns, _ := parseResult(message, 3)
		for _, c := range columns {
			size := 0
			for i := range c.Rows {
				size += len(c.Row(i).Data)
			}
			if size != len(c.Data) || c.Rows != columns[0].Rows {
				t.Errorf("%d rows have %d of %d bytes", c.Rows, size, len(c.Data))
			}
		}
	})
}

func TestTrialJobsRunOnlyOnFirstWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		first := registerWorker(t, &q, 0)
		a := submit(t.Context(), &q, "a")
		requireEqual(t, <-first.jobs, "a")
		second := registerWorker(t, &q, 1)
		trial, b := submit(t.Context(), &q, "trial"), submit(t.Context(), &q, "b")
		requireEqual(t, <-second.jobs, "b")
		second.sendResult("B")
		first.sendResult("A")
		requireEqual(t, <-first.jobs, "trial")
		first.sendResult("T")
		requireEqual(t, <-a+<-b+<-trial, "ABT")
	})
}

func TestIsMainProcessBusy(t *testing.T) {
	for _, number := range []int{MainProcess, 0} {
		synctest.Test(t, func(t *testing.T) {
			var q Queue
			w := registerWorker(t, &q, number)
			done := submit(t.Context(), &q, "a")
			during := q.IsMainProcessBusy()
			w.sendResult(<-w.jobs)
			<-done
			if during != (number == MainProcess) || q.IsMainProcessBusy() {
				t.Errorf("worker %d: IsMainProcessBusy is %t during its job, and %t afterwards", number, during, q.IsMainProcessBusy())
			}
		})
	}
}
