package bench_test

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/parquet-go/parquet-go"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/shards"
)

// BenchmarkStructs compares two ways to read a Parquet file into structs: shuffled from the cache with batch.Scan,
// and sequentially with parquet-go. It alternates between them, and reports parquet-go's time divided by shardfeed's
// as the speedup. Use -cpu 1 to compare CPU time.
func BenchmarkStructs(b *testing.B) {
	r := rand.New(rand.NewPCG(1, 2))
	b.Run("numbers", func(b *testing.B) {
		type click struct {
			ID, User    int64
			Item, Place int32
			Price, Age  float32
			Score       float64
			Bought      bool
		}
		draw := func() click {
			return click{r.Int64(), r.Int64N(1e6), r.Int32N(1e4), r.Int32N(50), r.Float32(), r.Float32(), r.Float64(), r.IntN(9) == 0}
		}
		benchmarkAgainstParquetGo(b, 500_000, 256, draw, func(c *click) int64 { return c.ID + int64(c.Place) })
	})
	b.Run("text", func(b *testing.B) {
		type review struct {
			ID     int64
			Stars  *int32
			Text   string
			Tokens []int32 `parquet:",list"`
		}
		draw := func() review {
			row := review{ID: r.Int64(), Tokens: make([]int32, 1+r.IntN(40))}
			for i := range row.Tokens {
				row.Tokens[i] = r.Int32N(50_000)
			}
			row.Text = fmt.Sprint(row.Tokens)
			if r.IntN(10) > 0 {
				row.Stars = new(r.Int32N(5))
			}
			return row
		}
		benchmarkAgainstParquetGo(b, 500_000, 256, draw, func(r *review) int64 { return r.ID + int64(len(r.Text)) + int64(r.Tokens[0]) })
	})
	words := func(n int) (all []string) {
		for range n {
			all = append(all, strconv.FormatInt(r.Int64N(1e8), 36))
		}
		return all
	}
	b.Run("words", func(b *testing.B) {
		type sentence struct {
			Words []string `parquet:",list"`
		}
		benchmarkAgainstParquetGo(b, 50_000, 256, func() sentence { return sentence{words(30)} }, func(s *sentence) int64 { return int64(s.Words[29][0]) })
	})
	b.Run("chats", func(b *testing.B) {
		type message struct{ Role, Content string }
		type chat struct {
			Messages []message `parquet:",list"`
		}
		draw := func() (c chat) {
			for _, role := range []string{"user", "assistant", "user", "assistant"} {
				c.Messages = append(c.Messages, message{role, strings.Join(words(20), " ") + "\n" + strings.Join(words(20), " ")})
			}
			return c
		}
		benchmarkAgainstParquetGo(b, 50_000, 256, draw, func(c *chat) int64 { return int64(len(c.Messages[3].Content)) })
	})
	b.Run("boxes", func(b *testing.B) {
		type box struct {
			X, Y, Width, Height float32
			Class               int64
		}
		type annotation struct {
			Boxes []box `parquet:",list"`
		}
		draw := func() (a annotation) {
			for range 1 + r.IntN(8) {
				a.Boxes = append(a.Boxes, box{r.Float32(), r.Float32(), r.Float32(), r.Float32(), r.Int64N(80)})
			}
			return a
		}
		benchmarkAgainstParquetGo(b, 100_000, 256, draw, func(a *annotation) int64 { return a.Boxes[len(a.Boxes)-1].Class })
	})
	b.Run("300 columns", func(b *testing.B) {
		type ten[T any] struct{ A, B, C, D, E, F, G, H, I, J T }
		type wide struct{ X, Y, Z ten[ten[float32]] }
		draw := func() (w wide) {
			_, _ = binary.Decode([]byte(strings.Join(words(300), "")), binary.LittleEndian, &w)
			return w
		}
		benchmarkAgainstParquetGo(b, 10_000, 32, draw, func(w *wide) int64 { return int64(math.Float32bits(w.Z.J.J)) })
	})
}

func benchmarkAgainstParquetGo[T any](b *testing.B, rows, batchSize int, randomRow func() T, checksum func(*T) int64) {
	check := func(err error) {
		if err != nil && err != io.EOF {
			b.Fatal(err)
		}
	}
	sum := func(rows []T) (total int64) {
		for i := range rows {
			total += checksum(&rows[i])
		}
		return total
	}
	all := make([]T, rows)
	for i := range all {
		all[i] = randomRow()
	}
	want := sum(all)
	name := filepath.Join(b.TempDir(), "rows.parquet")
	check(parquet.WriteFile(name, all, parquet.Compression(&parquet.Snappy)))
	file, err := os.Open(name)
	check(err)
	defer file.Close()
	data, err := pipeline.Open(b.Context(), name, pipeline.Config{BatchSize: batchSize, Options: shards.Options{Nulls: true, Cache: b.TempDir()}})
	check(err)
	defer data.Close()

	shuffled := func() (total int64) {
		for step, err := range data.Epoch(b.Context(), 0, 0) {
			check(err)
			rows, err := batch.Scan[T](step)
			check(err)
			total += sum(rows)
		}
		return total
	}
	stored := func() (total int64) {
		reader := parquet.NewGenericReader[T](file)
		defer reader.Close()
		buffer := make([]T, batchSize)
		for done := 0; done < rows; {
			n, err := reader.Read(buffer)
			check(err)
			total += sum(buffer[:n])
			done += n
		}
		return total
	}
	seconds := func(epoch func() int64) float64 {
		began := time.Now()
		if got := epoch(); got != want {
			b.Fatalf("the checksum is %d, want %d", got, want)
		}
		return time.Since(began).Seconds()
	}
	seconds(shuffled) // fills the cache
	var ours, theirs float64
	for b.Loop() {
		ours += seconds(shuffled)
		theirs += seconds(stored)
	}
	b.ReportMetric(float64(b.N*rows)/ours, "rows/s")
	b.ReportMetric(theirs/ours, "speedup")
}
