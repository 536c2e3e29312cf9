package checkpoint

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/encoding/float16"
	"github.com/shardfeed/shardfeed/trainer"
)

// buildSafetensors returns the bytes of a safetensors file with the given JSON header and tensor data.
func buildSafetensors(header, data string) []byte {
	return append(binary.LittleEndian.AppendUint64(nil, uint64(len(header))), header+data...)
}

func readTensorsFromBytes(data []byte) ([]trainer.Tensor, error) {
	return readTensors(bytes.NewReader(data), int64(len(data)))
}

// bitwiseEqual reports whether a and b have the same names, shapes and bit patterns, so a NaN equals itself.
func bitwiseEqual(a, b []trainer.Tensor) bool {
	bits := func(tensors []trainer.Tensor) (all []any) {
		for _, t := range tensors {
			all = append(all, t.Name, append([]int{}, t.Shape...))
			for _, v := range t.Data {
				all = append(all, math.Float32bits(v))
			}
		}
		return all
	}
	return reflect.DeepEqual(bits(a), bits(b))
}

func TestSafetensorsRoundTrip(t *testing.T) {
	long := make([]float32, 1<<18+3) // more than one block
	for i := range long {
		long[i] = float32(i)
	}
	want := []trainer.Tensor{
		{Name: "z", Shape: []int{2, 2}, Data: []float32{1, -1, float32(math.Copysign(0, -1)), math.MaxFloat32}},
		{Name: `a "quoted" name, ünïcode`, Shape: []int{3}, Data: []float32{math.Float32frombits(0x7fc12345), float32(math.Inf(1)), math.SmallestNonzeroFloat32}},
		{Name: "nothing", Shape: []int{0, 7}, Data: []float32{}},
		{Name: "scalar", Data: []float32{4}},
		{Name: "long", Shape: []int{1, len(long)}, Data: long},
	}
	for _, tensors := range [][]trainer.Tensor{want, nil} {
		var buf bytes.Buffer
		if err := writeTensors(&buf, tensors); err != nil {
			t.Fatal(err)
		}
		if n := binary.LittleEndian.Uint64(buf.Bytes()); n%8 != 0 {
			t.Errorf("the values start at byte %d, want a multiple of 8", 8+n)
		}
		got, err := readTensorsFromBytes(buf.Bytes())
		if err != nil || !bitwiseEqual(got, tensors) {
			t.Errorf("read %v, %v, want %v", got, err, tensors)
		}
	}
}

// readTensors reads a file that testdata/make.py wrote with Python's safetensors library.
func TestReadFileWrittenByPython(t *testing.T) {
	data, err := os.ReadFile("testdata/python.safetensors")
	if err != nil {
		t.Fatal(err)
	}
	got, err := readTensorsFromBytes(data)
	want := []trainer.Tensor{
		{Name: "fc1.bias", Shape: []int{2}, Data: []float32{float32(math.NaN()), float32(math.Copysign(0, -1))}},
		{Name: "fc1.weight", Shape: []int{2, 3}, Data: []float32{0, 0.25, 0.5, 0.75, 1, 1.25}},
		{Name: "none", Shape: []int{0, 4}, Data: []float32{}},
		{Name: "scale", Data: []float32{1.5}},
	}
	if err != nil || !bitwiseEqual(got, want) {
		t.Errorf("%v, %v, want %v", got, err, want)
	}
}

// readTensors converts every supported dtype to float32. The input was written with PyTorch by testdata/make.py.
func TestReadConvertsAllDtypes(t *testing.T) {
	data, err := os.ReadFile("testdata/types.safetensors")
	if err != nil {
		t.Fatal(err)
	}
	got, err := readTensorsFromBytes(data)
	if err != nil {
		t.Fatal(err)
	}
	zero, inf := float32(math.Copysign(0, -1)), float32(math.Inf(1))
	want := map[string][]float32{
		"F64":                 {0.1, math.SmallestNonzeroFloat32, zero, inf},
		"F16":                 {0x1.998p-4, 65504, 0x1p-24, zero, -inf},
		"BF16":                {0x1.9ap-4, 0x1.c4p+127, 0x1p-133, zero, -inf},
		"I64":                 {-1 << 63, 1 << 24, 1<<62 + 1<<39},
		"I32":                 {-1 << 31, 1<<24 + 2},
		"I16":                 {-1 << 15, 1<<15 - 1},
		"I8":                  {-128, 127},
		"U64":                 {1 << 63, 7},
		"U32":                 {1<<32 - 1<<8},
		"U16":                 {1<<16 - 1},
		"U8":                  {255, 0},
		"num_batches_tracked": {500},
	}
	for _, tensor := range got {
		shape := []int{len(want[tensor.Name])}
		if tensor.Name == "num_batches_tracked" {
			shape = nil
		}
		if w := (trainer.Tensor{Name: tensor.Name, Shape: shape, Data: want[tensor.Name]}); !bitwiseEqual([]trainer.Tensor{tensor}, []trainer.Tensor{w}) {
			t.Errorf("%v, want %v", tensor, w)
		}
	}
	if len(got) != len(want) {
		t.Errorf("%d tensors, want %d", len(got), len(want))
	}
}

// Every float16 bit pattern converts to the value that IEEE 754 defines: (-1)^sign · 2^(exponent-15) · (1 +
// fraction/1024), or (-1)^sign · 2^-14 · fraction/1024 if the exponent is 0.
func TestFloat16ToFloat32(t *testing.T) {
	for h := range 1 << 16 {
		sign, exponent, fraction := h>>15, h>>10&31, h&1023
		want := math.Ldexp(1+float64(fraction)/1024, exponent-15)
		switch {
		case exponent == 0:
			want = math.Ldexp(float64(fraction), -24)
		case exponent == 31 && fraction == 0:
			want = math.Inf(1)
		case exponent == 31:
			want = math.NaN()
		}
		if sign == 1 {
			want = math.Copysign(want, -1)
		}
		got := float16.Float32(uint16(h))
		if float64(got) != want && !(math.IsNaN(want) && math.IsNaN(float64(got))) || math.Signbit(want) != math.Signbit(float64(got)) {
			t.Fatalf("%04x is %v, want %v", h, got, want)
		}
	}
}

// Reading a value that float32 can't represent exactly returns an error.
func TestReadRejectsLossyConversion(t *testing.T) {
	for _, c := range []struct {
		name, typ string
		value     uint64
		want      string // substring of the expected error, or "" for success
	}{
		{"2^24+1", "I64", 1<<24 + 1, "I64 value 16777217 cannot be represented as float32"},
		{"-(2^24+1)", "I64", ^uint64(1 << 24), " value -16777217"},
		{"2^24+2", "I64", 1<<24 + 2, ""},
		{"the largest", "I64", math.MaxInt64, " value 9223372036854775807"},
		{"the largest without a sign", "U64", math.MaxUint64, " value 18446744073709551615"},
		{"beyond an int64", "U64", 1<<63 + 1<<40, ""},
		{"2^53+1, which is no float64", "I64", 1<<53 + 1, " value 9007199254740993"},
		{"minus one", "I64", math.MaxUint64, ""},
		{"2^24+1 in 32 bits", "I32", 1<<24 + 1, " value 16777217"},
		{"2^32-1", "U32", math.MaxUint32, " value 4294967295"},
		{"a tenth", "F64", math.Float64bits(0.1), "F64 value 0.1"},
		{"beyond all float32", "F64", math.Float64bits(1e39), " value 1e+39"},
		{"below all float32", "F64", math.Float64bits(1e-50), " value 1e-50"},
		{"a half", "F64", math.Float64bits(0.5), ""},
		{"not a number", "F64", math.Float64bits(math.NaN()), ""},
	} {
		size := dtypes[c.typ].size
		// Put a zero first, to verify that values after the first are also checked.
		value := make([]byte, size, 2*size)
		value = append(value, binary.LittleEndian.AppendUint64(nil, c.value)[:size]...)
		header := fmt.Sprintf(`{"a":{"dtype":%q,"shape":[2],"data_offsets":[0,%d]}}`, c.typ, 2*size)
		_, err := readTensorsFromBytes(buildSafetensors(header, string(value)))
		if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), `tensor "a"`)) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
}

func TestReadStripsModulePrefixFromNames(t *testing.T) {
	got, err := readTensorsFromBytes(buildSafetensors(`{"module.a":{"dtype":"F32","shape":[],"data_offsets":[0,4]},"b":{"dtype":"F32","shape":[0],"data_offsets":[4,4]}}`, "\x00\x00\x80\x3f"))
	want := []trainer.Tensor{{Name: "a", Data: []float32{1}}, {Name: "b", Shape: []int{0}}}
	if err != nil || !bitwiseEqual(got, want) {
		t.Errorf("%v, %v, want %v", got, err, want)
	}
}

const four, eight = "abcd", "abcdefgh"

var malformedFiles = []struct {
	name, want string
	data       []byte
}{
	{"empty", "0 bytes", nil},
	{"shorter than the length", "7 bytes", []byte("1234567")},
	{"header longer than the file", "header length 3 exceeds", append(binary.LittleEndian.AppendUint64(nil, 3), "{}"...)},
	{"header of more than a file can have", "header length 18446744073709551615 exceeds", binary.LittleEndian.AppendUint64(nil, math.MaxUint64)},
	{"no header", "truncated", buildSafetensors("", "")},
	{"header of another type", "expected a JSON object", buildSafetensors("[]", "")},
	{"header that says nothing", "expected a JSON object", buildSafetensors("null", "")},
	{"header cut short", "malformed", buildSafetensors(`{"a":`, "")},
	{"two headers", "malformed", buildSafetensors(`{}{}`, "")},
	{"bytes of no tensor", "describes 0 bytes of tensor data, but the file contains 4", buildSafetensors(`{}`, four)},
	{"tensor of another type", `tensor "a": malformed`, buildSafetensors(`{"a":1}`, "")},
	{"tensor with more fields", `unknown field "strides"`, buildSafetensors(`{"a":{"dtype":"F32","shape":[1],"data_offsets":[0,4],"strides":[1]}}`, four)},
	{"tensor without a shape", "must have a shape", buildSafetensors(`{"a":{"dtype":"F32","shape":null,"data_offsets":[0,4]}}`, four)},
	{"tensor without offsets", "offsets []", buildSafetensors(`{"a":{"dtype":"F32","shape":[1]}}`, "")},
	{"tensor with three offsets", "offsets [0 4 8]", buildSafetensors(`{"a":{"dtype":"F32","shape":[1],"data_offsets":[0,4,8]}}`, four)},
	{"another type", `unsupported type "F8_E4M3"; save it as one of BF16, F16, F32, F64, I16, I32, I64, I8, U16, U32, U64, U8`, buildSafetensors(`{"a":{"dtype":"F8_E4M3","shape":[4],"data_offsets":[0,4]}}`, four)},
	{"no type", `type ""`, buildSafetensors(`{"a":{"shape":[1],"data_offsets":[0,4]}}`, four)},
	{"shape above the bytes", "end offset 4, but its type F32 and shape [2] require end offset 8", buildSafetensors(`{"a":{"dtype":"F32","shape":[2],"data_offsets":[0,4]}}`, four)},
	{"shape below the bytes", "end offset 4, but its type F32 and shape [0] require end offset 0", buildSafetensors(`{"a":{"dtype":"F32","shape":[0],"data_offsets":[0,4]}}`, four)},
	{"shape below zero", "invalid shape [-1 -1]", buildSafetensors(`{"a":{"dtype":"F32","shape":[-1,-1],"data_offsets":[0,4]}}`, four)},
	{"shape that overflows", "invalid shape", buildSafetensors(`{"a":{"dtype":"F32","shape":[4294967296,4294967296],"data_offsets":[0,0]}}`, "")},
	{"shape of fractions", "cannot unmarshal", buildSafetensors(`{"a":{"dtype":"F32","shape":[0.5],"data_offsets":[0,4]}}`, four)},
	{"hole before", "starts at byte 4, expected 0", buildSafetensors(`{"a":{"dtype":"F32","shape":[1],"data_offsets":[4,8]}}`, eight)},
	{"overlap", `tensor "b" starts at byte 0, expected 4`, buildSafetensors(`{"a":{"dtype":"F32","shape":[1],"data_offsets":[0,4]},"b":{"dtype":"F32","shape":[1],"data_offsets":[0,4]}}`, four)},
	{"backwards", "end offset 0, but its type F32 and shape [1] require end offset 8", buildSafetensors(`{"a":{"dtype":"F32","shape":[1],"data_offsets":[4,0]}}`, four)},
	{"before the start", "starts at byte -4", buildSafetensors(`{"a":{"dtype":"F32","shape":[1],"data_offsets":[-4,0]}}`, "")},
	{"cut short", "the file is truncated", buildSafetensors(`{"a":{"dtype":"F32","shape":[2],"data_offsets":[0,8]}}`, four)},
	{"huge and cut short", "the file is truncated", buildSafetensors(`{"a":{"dtype":"F32","shape":[1000000000000],"data_offsets":[0,4000000000000]}}`, four)},
	{"longer elements than the bytes", "end offset 4, but its type F64 and shape [1] require end offset 8", buildSafetensors(`{"a":{"dtype":"F64","shape":[1],"data_offsets":[0,4]}}`, four)},
	{"a name twice", `duplicate object key "a"`, buildSafetensors(`{"a":{"dtype":"F32","shape":[1],"data_offsets":[0,4]},"a":{"dtype":"F32","shape":[1],"data_offsets":[0,4]}}`, four)},
	{"a name twice, once escaped", `duplicate object key "a"`, buildSafetensors(`{"a":{"dtype":"F32","shape":[1],"data_offsets":[0,4]},"\u0061":{"dtype":"F32","shape":[1],"data_offsets":[4,8]}}`, eight)},
	{"a field twice", `duplicate object key "dtype"`, buildSafetensors(`{"a":{"dtype":"F16","dtype":"F32","shape":[1],"data_offsets":[0,4]}}`, four)},
	{"metadata twice", `duplicate object key "__metadata__"`, buildSafetensors(`{"__metadata__":{},"__metadata__":{}}`, "")},
	{"nested without end", "exceeded max depth", buildSafetensors(`{"a":{"shape":`+strings.Repeat("[", 1<<20), "")},
	{"rest", "describes 4 bytes of tensor data, but the file contains 8", buildSafetensors(`{"a":{"dtype":"F32","shape":[1],"data_offsets":[0,4]}}`, eight)},
	{"one name with and without module.", `duplicate tensor name "a"`, buildSafetensors(`{"a":{"dtype":"F32","shape":[1],"data_offsets":[0,4]},"module.a":{"dtype":"F32","shape":[1],"data_offsets":[4,8]}}`, eight)},
}

func TestReadRejectsMalformedFiles(t *testing.T) {
	for _, c := range malformedFiles {
		if _, err := readTensorsFromBytes(c.data); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
}

// A header with a million invalid entries is rejected at the first entry, with at most 1 MiB allocated.
func TestHugeInvalidHeaderUsesBoundedMemory(t *testing.T) {
	var nothing strings.Builder
	for i := range 1 << 20 {
		fmt.Fprintf(&nothing, `"%x":{},`, i)
	}
	data := buildSafetensors(`{`+nothing.String()+`"last":{}}`, "")
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, err := readTensorsFromBytes(data); err == nil || !strings.Contains(err.Error(), `tensor "0" must have a shape`) {
		t.Errorf("got %v, want an error that the first tensor has no shape", err)
	}
	runtime.ReadMemStats(&after)
	if grown := after.TotalAlloc - before.TotalAlloc; grown > 1<<20 {
		t.Errorf("allocated %d bytes for a file of %d bytes, want at most 1 MiB", grown, len(data))
	}
}

func TestRoundTripWithManyTensors(t *testing.T) {
	want := make([]trainer.Tensor, 100_000)
	for i := range want {
		want[i] = trainer.Tensor{Name: fmt.Sprintf("layers.%d.weight", i), Shape: []int{1, 2}, Data: []float32{float32(i), 1}}
	}
	var buf bytes.Buffer
	if err := writeTensors(&buf, want); err != nil {
		t.Fatal(err)
	}
	got, err := readTensorsFromBytes(buf.Bytes())
	if err != nil || len(got) != len(want) || !bitwiseEqual(got[99_990:], want[99_990:]) {
		t.Errorf("read %d tensors, %v; want the %d that were written", len(got), err, len(want))
	}
}

// FuzzSafetensors checks that reading arbitrary bytes never panics, and that successfully read tensors are
// bit-identical after being written and read again.
func FuzzSafetensors(f *testing.F) {
	for _, c := range malformedFiles {
		f.Add(c.data)
	}
	var buf bytes.Buffer
	tensors := newCheckpoint(1).Tensors
	if err := writeTensors(&buf, tensors); err != nil {
		f.Fatal(err)
	}
	f.Add(buf.Bytes())
	for _, name := range []string{"testdata/python.safetensors", "testdata/types.safetensors"} {
		data, err := os.ReadFile(name)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		tensors, err := readTensorsFromBytes(data)
		if err != nil {
			return
		}
		var buf bytes.Buffer
		if err := writeTensors(&buf, tensors); err != nil {
			t.Fatalf("can't write the tensors %v: %v", tensors, err)
		}
		if again, err := readTensorsFromBytes(buf.Bytes()); err != nil || !bitwiseEqual(tensors, again) {
			t.Fatalf("read %v and then %v, %v", tensors, again, err)
		}
	})
}
