package format

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"compress/zlib"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// folderCase is a directory and what reading it gives.
type folderCase struct {
	files []string // names and contents in turn
	opts  Options
	want  string // the columns as name=row|row; "" for an error
	said  string // a part of the warnings or the error; "" for none
}

const jpg, pngFile = "\xff\xd8\xff", "\x89PNG\r\n"

func (c folderCase) read(t *testing.T) (got, said string) {
	dir := t.TempDir()
	for file := range slices.Chunk(c.files, 2) {
		name := filepath.Join(dir, file[0])
		if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(file[1]), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	var mutex sync.Mutex
	ctx := WithWarn(t.Context(), func(message string) {
		mutex.Lock()
		defer mutex.Unlock()
		said += message + "\n"
	})
	files, err := source.List(ctx, dir)
	if err != nil {
		t.Fatal(err)
	}
	f, files, err := Choose(ctx, files, c.opts)
	if err != nil {
		return "", err.Error()
	}
	c.opts.WarnOfTokens(f.Name, func(message string) { Warn(ctx, message) })
	parts, err := f.Open(ctx, &Set{Files: files, Options: c.opts})
	if err != nil {
		return "", err.Error()
	}
	for i, p := range parts {
		parts[i].Read = func(_ context.Context, write func([]Column) error) error {
			return p.Read(ctx, func(columns []Column) error {
				columns = slices.Clone(columns)
				for i, c := range columns {
					if c.Fault != "" {
						Warn(ctx, c.Fault)
						columns[i].Fault = ""
					}
				}
				return write(columns)
			})
		}

	}
	columns, err := readAll(parts)
	if err != nil {
		return "", err.Error()
	}
	var all []string
	for _, c := range columns {
		rows := make([]string, c.Rows)
		for i := range rows {
			switch {
			case c.Null != nil && c.Null[i]:
				rows[i] = "null"
			case c.Kind == ipcfile.Number:
				rows[i] = strings.Trim(fmt.Sprint(batch.Append[int64](nil, c.Row(i))), "[]")
			case c.Kind == ipcfile.Image:
				rows[i] = "<" + strings.NewReplacer(jpg, "", pngFile, "").Replace(string(c.Row(i).Data)) + ">"
			default:
				rows[i] = string(c.Row(i).Data)
			}
		}
		all = append(all, c.Name+"="+strings.Join(rows, "|"))
	}
	return strings.Join(all, " "), said
}

func checkFolders(t *testing.T, cases map[string]folderCase) {
	for name, c := range cases {
		if got, said := c.read(t); got != c.want || !strings.Contains(said, c.said) || c.said == "" && said != "" {
			t.Errorf("%s: got %.300q and %q, want %.300q and %q", name, got, said, c.want, c.said)
		}
	}
}

// These write to memory, which can't fail.

func tarOf(files ...string) string {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for file := range slices.Chunk(files, 2) {
		w.WriteHeader(&tar.Header{Name: file[0], Size: int64(len(file[1]))})
		io.WriteString(w, file[1])
	}
	w.Close()
	return b.String()
}

func zipOf(files ...string) string {
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for file := range slices.Chunk(files, 2) {
		entry, _ := w.Create(file[0])
		io.WriteString(entry, file[1])
	}
	w.Close()
	return b.String()
}

func packed[W io.WriteCloser](writer func(io.Writer) W, content string) string {
	var b bytes.Buffer
	w := writer(&b)
	io.WriteString(w, content)
	w.Close()
	return b.String()
}

func littleOf[T uint16 | uint32 | uint64](numbers ...T) string {
	data, _ := binary.Append(nil, binary.LittleEndian, numbers)
	return string(data)
}

func npyOf(descr, shape, data string) string {
	header := "{'descr': " + descr + ", 'fortran_order': False, 'shape': " + shape + ", }\n"
	return npyMagic + "\x01\x00" + littleOf(uint16(len(header))) + header + data
}

// recordOf returns a TFRecord with one feature of bytes.
func recordOf(name, content string) string {
	field := func(number byte, body string) string {
		return string(binary.AppendUvarint([]byte{number<<3 | 2}, uint64(len(body)))) + body
	}
	summed := func(s string) string { return s + littleOf(masked([]byte(s))) }
	example := field(1, field(1, field(1, name)+field(2, field(1, field(1, content)))))
	return summed(littleOf(uint64(len(example)))) + summed(example)
}

// mdsOf returns the files of an MDS set with the column x.
func mdsOf(encoding string, values ...string) []string {
	offsets, rows := []uint32{uint32(len(values)), uint32(4*len(values) + 8)}, []byte{}
	for _, v := range values {
		rows = append(rows, littleOf(uint32(len(v)))+v...)
		offsets = append(offsets, offsets[1]+uint32(len(rows)))
	}
	index := `{"shards":[{"column_encodings":[%q],"column_names":["x"],"column_sizes":[null],"samples":%d,"raw_data":{"basename":"0.mds","bytes":1}}]}`
	return []string{"index.json", fmt.Sprintf(index, encoding, len(values)), "0.mds", littleOf(offsets...) + string(rows)}
}

func TestMediaFolders(t *testing.T) {
	two := func(more ...string) []string { return append(more, "a.jpg", jpg+"A", "b.png", pngFile+"B") }
	checkFolders(t, map[string]folderCase{
		"captions":                 {files: two("a.txt", "\ufeffa red door\r\n", "b.png.txt", "two boats,at dusk"), want: "image=<A>|<B> text=a red door|two boats,at dusk"},
		"a caption is missing":     {files: two("b.caption", "hill"), want: "image=<A>|<B> text=|hill", said: "a.jpg: no caption"},
		"captions of Windows":      {files: two("a.txt", "caf\xe9", "b.txt", "\xff\xfeh\x00i\x00"), want: "image=<A>|<B> text=café|hi", said: "Windows-1252"},
		"others beside images":     {files: two("notes.txt", "hello", "1.wav", "", "2.wav", "", "3.wav", "", "x.ico", "I"), want: "image=<A>|<B>"},
		"others beside a table":    {files: []string{"a.csv", "n\n1\n", "notes.txt", "hello", "a.wav", "W", "a.zip", "Z"}, want: "n=1"},
		"text beside unnamed JSON": {files: []string{"data", `{"n":1}`, "notes.txt", "hello"}, want: "n=1"},
		"another ending of JPEG":   {files: two("c.JPE", jpg+"C"), want: "image=<A>|<B>|<C>"},
		"images of Pillow":         {files: []string{"a.tga", "A"}, want: "image=<A>"},
		"classes of audio":         {files: []string{"no/1.wav", "1,2\n", "yes/0.FLAC", "F"}, want: "audio=1,2\n|F label=0|1"},
		"video":                    {files: []string{"a.mp4", "V", "a.txt", "waves"}, want: "video=V text=waves"},
		"masks as a class":         {files: []string{"images/a.jpg", jpg, "masks/a.png", pngFile}, want: "image=<>|<> label=0|1", said: "mask_file_name"},
		"classes about masks":      {files: []string{"mask/a.jpg", jpg, "no_mask/a.jpg", jpg}, want: "image=<>|<> label=0|1"},
		"described audio":          {files: []string{"d/0.wav", "W", "metadata.csv", "file_name,words\nd\\0.wav,take 0\n"}, want: "audio=W words=take 0"},
		"audio beside metadata":    {files: []string{"0.wav", "W", "metadata.csv", "n\n1\n"}, want: "n=1", said: "1 .wav"},
		"missing audio":            {files: []string{"0.wav", "W", "metadata.csv", "file_name\n1.wav\n"}, want: "file_name=1.wav", said: `no audio "1.wav"`},
		"masks":                    {files: two("metadata.csv", "file_name,mask_file_name\na.jpg,./b.png\nb.png,\n"), want: "image=<A>|<B> mask=<B>|null"},
		"paths of no files":        {files: two("metadata.csv", "file_name,old_file_name\na.jpg,x.jpg\n"), want: "image=<A> old_file_name=x.jpg", said: "paths instead of files"},
		"images without a row":     {files: two("metadata.csv", "file_name\nb.png\n"), want: "image=<B>", said: "a.jpg: not read (1 .jpg)"},
		"nested paths": {
			files: []string{"0.wav", "W", "metadata.jsonl", `{"file_names":["0.wav"],"q":{"file_name":"0.wav"},"turns":[{"a_file_name":"0.wav","n":9007199254740993}]}`},
			want:  `audios=["Vw=="] q.audio=W turns=[{"a":"Vw==","n":9007199254740993}]`,
		},
		"zip":                  {files: []string{"a.zip", zipOf("pets/dog/a.jpg", "D", "pets/cat/a.jpg", "C", "__MACOSX/a.jpg", "", "pets/x.xml", "")}, want: "image=<C>|<D> label=0|1", said: "1 .xml"},
		"zips without classes": {files: []string{"0.zip", zipOf("a.jpg", "A"), "1.zip", zipOf("a.jpg", "B")}, want: "image=<A>|<B>"},
		"described zip":        {files: []string{"a.zip", zipOf("d/0.wav", "W", "d/metadata.csv", "file_name,n\n0.wav,3\n")}, want: "audio=W n=3"},
		"splits in a zip":      {files: []string{"a.zip", zipOf("train/a.jpg", "", "test/a.jpg", "")}, said: "splits train and test"},
		"arrays in a zip":      {files: []string{"a.zip", zipOf("x.npy", npyOf("'|u1'", "(1,)", "\x07"))}, want: "x=7"},
	})
}

func TestPlainText(t *testing.T) {
	checkFolders(t, map[string]folderCase{
		"prose":            {files: []string{"a.txt", "Slowly, it came.\nOne\u2029part, too.\n\"Wait, she said.\n"}, want: "text=Slowly, it came.|One\u2029part, too.|\"Wait, she said."},
		"line ends":        {files: []string{"a.txt", "\ufeffa \r\n\nb\rc", "b.txt.gz", packed(gzip.NewWriter, "d\n"), "README.txt", "no"}, want: "text=a ||b|c|d"},
		"one like a table": {files: []string{"a.txt", "1,000 ships", "b.txt", "Rain.", "c.txt", "Sun."}, want: "text=1,000 ships|Rain.|Sun."},
		"like zlib":        {files: []string{"a.txt", "x^2\n"}, want: "text=x^2"},
		"no UTF-8":         {files: []string{"a.txt", "café\ncaf\xe9\n"}, said: "line 2: the text isn't UTF-8"},
	})
}

func TestTarSamples(t *testing.T) {
	one := func(files ...string) []string { return []string{"0.tar", tarOf(files...)} }
	unsorted := tarOf("2.png", "c", "0.jpg", "A", "1.png", "b", "2.jpg", "C", "0.png", "a", "1.jpg", "B")
	joined := "__key__=2|0|1 png=<c>|<a>|<b> jpg=<C>|<A>|<B>"
	var dots []string
	for i := range maxAbsent + 2 {
		dots = append(dots, fmt.Sprintf("%d.%[1]d.bin", i), "")
	}
	checkFolders(t, map[string]folderCase{
		"endings vary":            {files: append(one("0.jpg", "A", "0.txt", "a", "1.webp", "B", "1.txt", "b"), "1.tar", tarOf("2.png", "C", "2.txt", "c")), want: "__key__=0|1|2 jpg=<A>|<B>|<C> txt=a|b|c", said: `.png file in column "jpg"`},
		"photos and masks":        {files: one("0.jpg", "A", "0.png", "a", "1.png", "b"), want: "__key__=0|1 jpg=<A>|null png=<a>|<b>"},
		"unsorted":                {files: []string{"0.tar", unsorted}, want: joined, said: "--sort=name"},
		"unsorted and compressed": {files: []string{"0.tgz", packed(gzip.NewWriter, unsorted)}, opts: Options{Refs: true}, want: joined, said: "--sort=name"},
		"a key comes again":       {files: one("0.txt", "a", "1.txt", "b", "0.txt", "c"), want: "__key__=0|1|0 txt=a|b|c"},
		"two directories":         {files: one("x/0.jpg", "A", "y/0.txt", "a"), want: "__key__=x/0|y/0 jpg=<A>|null txt=null|a", said: "same directory"},
		"endings of the writer":   {files: one("__meta__/x.json", "{}", "0.class", " -9223372036854775808", "0.img", jpg+"A"), want: "__key__=0 class=-9223372036854775808 img=<A>"},
		"no integers":             {files: one("0.cls", "cat", "0.id", "18446744073709551615"), want: "__key__=0 cls=cat id=18446744073709551615", said: "come as they are"},
		"a bad column":            {files: one("0.txt", "\xe9", "0.cls", "1"), want: "__key__=0 txt=null cls=1", said: "row 0: 0.txt: the text isn't UTF-8"},
		"no ending":               {files: one("0.txt", "a", "labels", ""), want: "__key__=0 txt=a", said: `not read ("labels")`},
		"ever new endings":        {files: one(dots...), said: "first dot"},
	})
}

func TestTokenFiles(t *testing.T) {
	train := func(tokens ...uint16) []string { return []string{"train.bin", littleOf(tokens...)} }
	llmc := []string{"a.bin", littleOf[uint32](20240520, 1, 5) + strings.Repeat("\x00", 1012) + littleOf[uint16](1, 9, 2, 9, 3)}
	pairs, documents := Options{Tokens: 2, TokenType: batch.Uint16}, Options{Documents: true, EndOfText: 9}
	checkFolders(t, map[string]folderCase{
		"like gzip":               {files: train(35615, 1, 2, 3, 4, 5, 6, 7), opts: Options{Tokens: 4}, want: "tokens=35615 1 2 3|4 5 6 7"},
		"more like gzip":          {files: train(35615, 8, 0, 0, 0, 65535), opts: pairs, want: "tokens=35615 8|0 0|0 65535"},
		"like zstd":               {files: train(46376, 64815), opts: pairs, want: "tokens=46376 64815"},
		"like zlib":               {files: train(40056, 3), opts: pairs, want: "tokens=40056 3"},
		"gzip without its ending": {files: []string{"a.bin", packed(gzip.NewWriter, littleOf[uint16](1, 2))}, opts: pairs, want: "tokens=1 2"},
		"a rest":                  {files: train(1, 2, 3), opts: pairs, want: "tokens=1 2", said: "1 of 3 tokens are left out"},
		"half a token":            {files: []string{"a.bin", "\x01\x00\x02\x00\x03"}, opts: pairs, want: "tokens=1 2", said: "middle of a token"},
		"datatrove":               {files: []string{"0.ds", littleOf[uint16](1, 2), "0.ds.index", littleOf[uint64](2)}, opts: pairs, want: "tokens=1 2"},
		"npy without a header":    {files: []string{"0.npy", littleOf[uint16](1, 2)}, opts: pairs, want: "tokens=1 2"},
		"flat npy":                {files: []string{"a.npy", npyOf("'>u2'", "(3,)", "\x00\x01\x00\x09\xff\xff")}, opts: documents, want: "tokens=1 9|65535"},
		"npy with rows":           {files: []string{"a.npy", npyOf("'|u1'", "(1, 1)", "\x01")}, opts: pairs, want: "a=1", said: "no effect"},
		"a table":                 {files: []string{"a.csv", "n\n1\n"}, opts: pairs, want: "n=1", said: "Options.Tokens: no effect"},
		"another type":            {files: llmc, opts: Options{Tokens: 5, TokenType: batch.Uint32}, want: "tokens=1 9 2 9 3", said: "Options.TokenType has no effect"},
		"llm.c":                   {files: llmc, opts: documents, want: "tokens=1|9 2|9 3", said: "Options.Marker"},
		"marker first":            {files: train(9, 7, 9, 8), opts: documents, want: "tokens=9 7|9 8", said: "Options.Marker"},
		"marker last":             {files: llmc, opts: Options{Documents: true, EndOfText: 9, Marker: "last"}, want: "tokens=1 9|2 9|3"},
		"a marker too large":      {files: llmc, opts: Options{Documents: true, EndOfText: 1<<16 + 9}, said: "can't be 65545"},
	})
}

func TestRecordsAndMDS(t *testing.T) {
	var keys strings.Builder
	for i := range maxAbsent + 2 {
		keys.WriteString(recordOf(fmt.Sprint("user", i), ""))
	}
	cases := map[string]folderCase{
		"zlib":              {files: []string{"a.tfrecord", packed(zlib.NewWriter, recordOf("x", "a"))}, want: "x=a"},
		"ever new features": {files: []string{"a.tfrecord", keys.String()}, said: "ever new features"},
		"rows like gzip":    {files: mdsOf("str", make([]string, 35615)...), want: "x=" + strings.Repeat("|", 35614)},
		"pickles":           {files: mdsOf("pkl", "N."), want: "x=N.", said: "come as bytes"},
		"jpeg_array":        {files: mdsOf("jpeg_array", littleOf[uint32](2, 1, 1)+"AB"), want: `x=["QQ==","Qg=="]`},
		"list[png]":         {files: mdsOf("list[png]", littleOf[uint32](0, 1, 1)+"A"), want: `x=["QQ=="]`},
		"short decimals":    {files: mdsOf("str_decimal", "1.10", "2E+3"), want: "x=1|2000"},
		"long decimals":     {files: mdsOf("str_decimal", "9007199254740993"), want: "x=9007199254740992", said: "rounded"},
		"huge integers":     {files: mdsOf("str_int", "9223372036854775808"), want: "x=null", said: "no integer of 64 bits"},
	}
	for _, size := range []uint16{35615, 0xfeff} { // the first bytes of gzip and of UTF-16
		text := strings.Repeat("a", int(size)-23)
		record := recordOf("x", text)
		if record[:2] != littleOf(size) {
			t.Fatalf("the record begins with %x", record[:2])
		}
		cases[fmt.Sprint(size, " bytes")] = folderCase{files: []string{"a.tfrecord", record}, want: "x=" + text}
	}
	checkFolders(t, cases)
}

// FuzzMedia reads one file with any content, which gives rows or a message.
func FuzzMedia(f *testing.F) {
	seeds := []string{
		"a.txt", "one\r\ntwo\rthree\n",
		"a.zip", zipOf("a/0.wav", "W", "a/0.txt", "w", "b/0.wav", "V"),
		"metadata.jsonl", `{"file_name":"0.wav","b_file_names":["0.wav"],"c":[{"file_name":"0.wav"}]}`,
		"a.npy", npyOf("[('a', '>U1', (2,)), ('', '|V1'), ('b', [('c', '<c8')])]", "(1,)", strings.Repeat("\x00", 17)),
		"a.tar", tarOf("0.jpg", "A", "1.png", "B", "0.npy", npyOf("'|S1'", "(1, 2)", "ab")),
		"0.mds", mdsOf("list[pil]", littleOf[uint32](0, 1, 14, 1, 1, 1)+"1\x80")[3],
	}
	for i := range len(seeds) / 2 {
		f.Add(uint8(i), seeds[2*i+1])
	}
	beside := map[string][]string{"metadata.jsonl": {"0.wav", "W"}, "0.mds": mdsOf("list[pil]", "")[:2]}
	f.Fuzz(func(t *testing.T, kind uint8, content string) {
		name := seeds[2*int(kind)%len(seeds)]
		got, said := folderCase{files: append([]string{name, content}, beside[name]...)}.read(t)
		if got == "" && slices.Index(seeds, content) == slices.Index(seeds, name)+1 {
			t.Errorf("the seed %s isn't read: %s", name, said)
		}
	})
}
