package cli

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/shardfeed/shardfeed/internal/base/printable"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/shards"
)

// If standard error is no terminal, it gets a line when work has taken this long, and then at this interval.
const firstLogLine, logInterval = 10 * time.Second, 30 * time.Second

// ProgressBar shows progress on the last line of standard error, if that is a
// terminal. Otherwise it prints a line now and then. The zero value is ready for Show.
type ProgressBar struct {
	Format string // for Set, with verbs for the numbers done and total

	began time.Time
	first int       // the value of done at the first call of Set: the work of earlier runs
	shown time.Time // zero if the line is clear
	due   time.Time // of the next line in a log
}

// Set shows how much of the work is done, and estimates the time that is left.
func (b *ProgressBar) Set(done, total int) {
	if b.began.IsZero() {
		b.began, b.first = time.Now(), done
	}
	if done == b.first {
		return
	}
	left := time.Since(b.began).Seconds() * float64(total-done) / float64(done-b.first)
	b.Show(fmt.Sprintf(b.Format+", %.0f s left", done, total, left))
}

// Show replaces the line, at most ten times a second.
func (b *ProgressBar) Show(line string) {
	if time.Since(b.shown) < 100*time.Millisecond {
		return
	}
	if !term.IsTerminal(int(os.Stderr.Fd())) {
		b.log(line)
		return
	}
	b.shown = time.Now()
	fmt.Fprint(os.Stderr, "\r", Truncate(printable.Line(line), ScreenWidth-1), "\x1b[K")
}

func (b *ProgressBar) log(line string) {
	now := time.Now()
	if b.due.IsZero() {
		b.due = now.Add(firstLogLine)
	} else if !now.Before(b.due) {
		b.due = now.Add(logInterval)
		Say("%s", printable.Line(line))
	}
}

// Clear clears the line, so that others can be printed. The next Set or Show shows the
// progress again.
func (b *ProgressBar) Clear() {
	b.due = time.Time{}
	if !b.shown.IsZero() {
		fmt.Fprint(os.Stderr, "\r\x1b[K")
		b.shown = time.Time{}
	}
}

// ShowProgress sets the hooks that print progress and skipped rows, and warnings unless
// opts.Warn is set. Call done when the data set is open.
func ShowProgress(cmd *cobra.Command, opts *shards.Options) (done func()) {
	var mu sync.Mutex
	var bar ProgressBar
	locked := func(f func()) {
		mu.Lock()
		defer mu.Unlock()
		f()
	}
	opts.Skipped = func(err error) { Say("skipping %s", WithFlags(cmd, err.Error())) }
	if opts.Warn == nil {
		opts.Warn = func(message string) {
			locked(func() {
				bar.Clear()
				Warn(cmd, message)
			})
		}
	}
	opts.Progress = func(p shards.Progress) { locked(func() { bar.Show(progressLine("reading", p)) }) }
	opts.Stalled = func(p shards.Progress, over bool) {
		if over {
			locked(bar.Clear)
		} else {
			locked(func() { bar.Show(progressLine("waiting for data", p)) })
		}
	}
	return func() { locked(bar.Clear) }
}

// progressLine formats progress. The source comes last, because a long line is truncated.
func progressLine(doing string, p shards.Progress) string {
	if p.Waiting != "" && p.Bytes == 0 {
		return "waiting: " + p.Waiting
	}
	var facts []string
	add := func(format string, args ...any) { facts = append(facts, fmt.Sprintf(format, args...)) }
	share := float64(p.Done) / float64(max(p.Parts, 1))
	if p.TotalBytes > 0 {
		share = float64(p.Bytes) / float64(p.TotalBytes)
		add("%s of %s", disk.FormatSize(p.Bytes), disk.FormatSize(p.TotalBytes))
	} else if p.Bytes > 0 {
		add("%s", disk.FormatSize(p.Bytes))
	}
	if p.Bytes > 0 && p.Elapsed > 0 {
		add("%s/s", disk.FormatSize(int64(float64(p.Bytes)/p.Elapsed.Seconds())))
	}
	if left := p.Elapsed.Seconds() * (1 - share) / share; left > 0 && left < 1e8 {
		add("%v left", time.Duration(max(1, left+0.5))*time.Second)
	} else if p.Elapsed > 0 {
		add("%v so far", p.Elapsed.Round(time.Second))
	}
	if p.Parts > 1 {
		add("%d of %d parts", p.Done, p.Parts)
	}
	if p.Rows > 0 {
		add("%d rows", p.Rows)
	}
	return doing + ": " + strings.Join(append(facts, p.Source), ", ")
}
