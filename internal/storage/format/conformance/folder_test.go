package conformance_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

func TestFolderConformance(t *testing.T) {
	formattest.Run(t, folder.Images(), formattest.RecordedCases(t, "images", "images/cat", "described/*")...)
	formattest.Run(t, folder.RareImages(), formattest.Case{Files: []string{"a.tga", "A", "b.ico", "B"}, Want: "image=<A>|<B>"})
	formattest.Run(t, folder.Audio(), formattest.Case{Files: []string{"no/1.wav", "1,2\n", "yes/0.FLAC", "F"}, Want: "audio=1,2\n|F label=0|1"})
	formattest.Run(t, folder.Video(), formattest.Case{Files: []string{"a.mp4", "V", "a.txt", "waves"}, Want: "video=V text=waves"})
	formattest.Run(t, folder.Zips, zipCase)
}

var zipCase = formattest.Case{Files: []string{"a.zip", parttest.Zip("a/0.wav", "W", "a/0.txt", "w", "b/0.wav", "V", "b/0.txt", "v")}, Want: "audio=W|V label=0|1 text=w|v"}

func FuzzZip(f *testing.F) { formattest.Fuzz(f, folder.Zips, zipCase) }

// FuzzMetadata checks that reading an audio folder with an arbitrary metadata.jsonl does not panic.
func FuzzMetadata(f *testing.F) {
	const seed = `{"file_name":"0.wav","b_file_names":["0.wav"],"c":[{"file_name":"0.wav"}]}`
	f.Add(seed)
	f.Fuzz(func(t *testing.T, content string) {
		got, said := formattest.Case{Files: []string{"metadata.jsonl", content, "0.wav", "W"}}.Read(t)
		if got == "" && content == seed {
			t.Errorf("the seed isn't read: %s", said)
		}
	})
}

func TestReadMediaFolders(t *testing.T) {
	two := func(more ...string) []string {
		return append(more, "a.jpg", parttest.JPEG+"A", "b.png", parttest.PNG+"B")
	}
	formattest.Check(t, map[string]formattest.Case{
		"captions":                 {Files: two("a.txt", "\ufeffa red door\r\n", "b.png.txt", "two boats,at dusk"), Want: "image=<A>|<B> text=a red door|two boats,at dusk"},
		"a caption is missing":     {Files: two("b.caption", "hill"), Want: "image=<A>|<B> text=|hill", WantMessage: "a.jpg: no matching .txt caption"},
		"captions of Windows":      {Files: two("a.txt", "\xfe\xff\x00\xe9", "b.txt", "\xff\xfeh\x00i\x00"), Want: "image=<A>|<B> text=é|hi"},
		"others beside images":     {Files: two("notes.txt", "hello", "1.wav", "", "2.wav", "", "3.wav", "", "x.ico", "I"), Want: "image=<A>|<B>"},
		"others beside a table":    {Files: []string{"a.csv", "n\n1\n", "notes.txt", "hello", "a.wav", "W", "a.zip", "Z"}, Want: "n=1"},
		"text beside unnamed JSON": {Files: []string{"data", `{"n":1}`, "notes.txt", "hello"}, Want: "n=1"},
		"another ending of JPEG":   {Files: two("c.JPE", parttest.JPEG+"C"), Want: "image=<A>|<B>|<C>"},
		"images of Pillow":         {Files: []string{"a.tga", "A"}, Want: "image=<A>"},
		"described audio":          {Files: []string{"d/0.wav", "W", "metadata.csv", "file_name,words\nd\\0.wav,take 0\n"}, Want: "audio=W words=take 0"},
		"audio beside metadata":    {Files: []string{"0.wav", "W", "metadata.csv", "n\n1\n"}, Want: "n=1", WantMessage: "1 .wav"},
		"missing audio":            {Files: []string{"0.wav", "W", "metadata.csv", "file_name\n1.wav\n"}, Want: "file_name=1.wav", WantMessage: `cannot find audio "1.wav"`},
		"masks":                    {Files: two("metadata.csv", "file_name,mask_file_name\na.jpg,./b.png\nb.png,\n"), Want: "image=<A>|<B> mask=<B>|null"},
		"paths of no files":        {Files: two("metadata.csv", "file_name,old_file_name\na.jpg,x.jpg\n"), Want: "image=<A> old_file_name=x.jpg", WantMessage: "paths instead of file contents"},
		"images without a row":     {Files: two("metadata.csv", "file_name\nb.png\n"), Want: "image=<B>", WantMessage: "a.jpg: some files were not read (1 .jpg)"},
		"nested paths": {
			Files: []string{"0.wav", "W", "metadata.jsonl", `{"file_names":["0.wav"],"q":{"file_name":"0.wav"},"turns":[{"a_file_name":"0.wav","n":9007199254740993}]}`},
			Want:  `audios=["Vw=="] q.audio=W turns=[{"a":"Vw==","n":9007199254740993}]`,
		},
		"zip":                  {Files: []string{"a.zip", parttest.Zip("pets/dog/a.jpg", "D", "pets/cat/a.jpg", "C", "__MACOSX/a.jpg", "")}, Want: "image=<C>|<D> label=0|1"},
		"zips without classes": {Files: []string{"0.zip", parttest.Zip("a.jpg", "A"), "1.zip", parttest.Zip("a.jpg", "B")}, Want: "image=<A>|<B>"},
		"described zip":        {Files: []string{"a.zip", parttest.Zip("d/0.wav", "W", "d/metadata.csv", "file_name,n\n0.wav,3\n")}, Want: "audio=W n=3"},
		"arrays in a zip":      {Files: []string{"a.zip", parttest.Zip("x.npy", parttest.NPY("'|u1'", "(1,)", "\x07"))}, Want: "x=7"},
	})
}

// TestImagesWithoutClass checks that an image outside the class directories gets a null label, and that a metadata
// path that leads out of the folder is reported.
func TestImagesWithoutClass(t *testing.T) {
	images := []string{"a.png", parttest.PNG + "A", "b/a.png", parttest.PNG + "B"}
	formattest.Check(t, map[string]formattest.Case{
		"alone": {Files: images, Want: "image=<B>|<A> label=0|null"},
		"a path out of the folder": {
			Files:       append(images, "metadata.jsonl", `{"file_name":"a.png"}`+"\n"+`{"file_name":"../a.png"}`),
			WantMessage: `metadata.jsonl: row 1: cannot find image "../a.png" relative to the metadata file`,
		},
	})
}
