package discover

// This file finds files that belong to the data, but would be left out. Other unread files only get a notice (unread.go).

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

var (
	// unfinishedExts lists the extensions that browsers and other tools add to a file while they download it.
	unfinishedExts = strings.Fields(".crdownload .part .partial .download .opdownload .filepart .incomplete .!qb")
	// packedExts lists the extensions of compressed files that are not read under the name of the file inside them.
	packedExts = strings.Fields(".bz2 .xz .lz4 .lzma .lzo .br .snappy .z .zip .7z .rar .gzip .zstd .zlib .zz .deflate")
	// unreadMediaExts lists, for each type of media, the formats of samples that are not read beside the common ones.
	unreadMediaExts = map[*format.MediaType][]string{
		format.ImageMedia: strings.Fields(".heic .heif .hif .avif .jxl .jp2 .j2k .j2c .jpf .jpx .tga .pcx .dng .cr2 .cr3 .nef .arw"),
		format.AudioMedia: strings.Fields(".ac3 .aifc .amr .ape .m4b .mka .oga .sph .wv"),
		format.VideoMedia: strings.Fields(".m2ts .mts .ogv .vob .heic"), // the videos beside HEIC photos are those of Live Photos
	}
	originalsDirPattern = lazy.Regexp(`(?i)^(raws?|sources?|src|backups?|heic|heif|avif)$|(^|[-_ ])orig(inals?)?($|[-_ ])`)
	partitionPattern    = lazy.Regexp(`=[^/]*|[0-9]+`)
)

// doubtOmittedFiles records a doubt if some of selected are of the same kind as the data in d and lie among it, but are
// not read. f is the format of d. The classes of d must have been assigned.
func (s *search) doubtOmittedFiles(d *Found, f *format.Format, selected []source.File) {
	if f.HasManifest || len(d.Files) == 0 {
		return
	}
	if len(d.Classes) > 0 && len(s.hidden) > 0 {
		s.doubtHiddenClasses(d, f)
	}
	var medium *format.MediaType
	unread := filelist.Subtract(selected, d.Files)
	if len(unread) == 0 || f.Folder && folder.HasMetadata(d.Files) {
		return
	} else if f.Folder {
		medium = format.MainMediaType(d.Files)
	}
	hasExt := func(exts []string) []source.File {
		return format.FilterByName(unread, func(name string) bool { return slices.Contains(exts, strings.ToLower(path.Ext(name))) })
	}
	unfinished, packed, otherMedia := hasExt(unfinishedExts), hasExt(packedExts), hasExt(unreadMediaExts[medium])
	if len(unfinished)+len(packed)+len(otherMedia) == 0 {
		return
	}
	data := s.describeData(d, f, medium)
	report := func(files []source.File, cause, advice string) {
		if len(files) > 0 {
			s.doubt(note.Doubt{Cause: s.path + ": " + cause, Files: namesOf(files), Advice: advice, AreOmitted: true})
		}
	}
	report(format.FilterByName(unfinished, data.lacksContentOf), "the data is incomplete, because some downloads have not finished",
		"finish the downloads, or delete these files")
	report(format.FilterByName(packed, data.lacksContentOf), "some data files cannot be read, because only gzip and zstd compression is supported",
		"decompress them")
	if otherMedia = format.FilterByName(otherMedia, data.lacksSample); len(otherMedia) > 0 {
		advice := folder.AdviceForUnread(otherMedia, d.Files)
		if advice == "" {
			advice = fmt.Sprintf("convert them to the format of the other samples, such as %s", format.Ext(f.RowFiles(d.Files)[0].Name))
		}
		report(otherMedia, "some samples are in a format that is not read", advice)
	}
}

// dataLayout describes where the files that are read lie, and how they are named.
type dataLayout struct {
	*search
	format *format.Format
	medium *format.MediaType // nil unless each file is a sample

	dirs       map[string]bool // the directories with data
	classRoots map[string]bool // the parents of the class directories
	classes    []string
	stems      map[string]bool // the base names without extensions, each after the name of its directory
	kinds      map[dataKind]bool
	numbered   map[string]bool // the base names without extensions and numbers
}

// A dataKind is what the data files of one series have in common.
type dataKind struct {
	dir    string // the directory, without the numbers and values by which partitions differ
	splits string // the splits that the base name suggests
}

func (s *search) describeData(d *Found, f *format.Format, medium *format.MediaType) *dataLayout {
	l := &dataLayout{
		search: s, format: f, medium: medium, classes: d.Classes,
		dirs: map[string]bool{}, classRoots: map[string]bool{}, stems: map[string]bool{}, kinds: map[dataKind]bool{}, numbered: map[string]bool{},
	}
	for _, file := range f.RowFiles(d.Files) {
		dir, base := path.Split(file.Name)
		if !l.dirs[dir] && len(d.Classes) > 0 {
			l.classRoots[classParent(file)] = true
		}
		l.dirs[dir] = true
		if file.Size != 0 { // Firefox creates an empty file under the final name
			l.stems[stemIn(dir, base)] = true
		}
		if medium == nil {
			l.kinds[l.kindOf(file.Name)] = true
			l.numbered[withoutNumbers(base)] = true
		}
	}
	return l
}

// classParent returns the parent of the class directory of sample, with a trailing slash, as it begins the sample's name.
func classParent(sample source.File) string { return strings.TrimSuffix(sample.Name, sample.Below()) }

// stemIn returns the last element of dir, followed by base without its extensions.
func stemIn(dir, base string) string {
	return path.Base(dir) + "/" + format.TrimExt(trimCompressionExt(base))
}

func withoutNumbers(base string) string {
	return partitionPattern().ReplaceAllString(format.TrimExt(trimCompressionExt(base)), "")
}

func (l *dataLayout) kindOf(name string) dataKind {
	dir, base := path.Split(strings.TrimPrefix(name, l.base))
	kind := dataKind{dir: partitionPattern().ReplaceAllString(dir, "")}
	for _, slot := range splitname.Slots(base) {
		if beginsWord(slot) {
			kind.splits += slot.Split()
		}
	}
	if l.Split == allSplits && kind.splits != "" {
		kind.splits = allSplits
	}
	return kind
}

// lacksContentOf reports whether the file inside name, such as a.csv for a.csv.bz2 or a.csv.part, would be read if it
// existed, and is not read already.
func (l *dataLayout) lacksContentOf(name string) bool {
	inner := format.TrimExt(name)
	if l.medium != nil {
		return l.medium.Matches(inner) && l.lacksSample(inner)
	}
	dir, base := path.Split(trimCompressionExt(inner))
	if !l.format.HasSuffix(base) || !isData(source.File{Name: base, Size: 1}) || l.stems[stemIn(dir, base)] {
		return false
	}
	if format.Ext(base) == ".tar" && slices.Contains(packedExts, strings.ToLower(path.Ext(name))) && !l.numbered[withoutNumbers(base)] {
		return false // the shards may have been unpacked from it
	}
	return l.kinds[l.kindOf(dir+base)]
}

// lacksSample reports whether the media file name lies among the samples or classes, and has no converted counterpart.
func (l *dataLayout) lacksSample(name string) bool {
	dir, base := path.Split(name)
	isConverted := l.stems[stemIn(dir, base)] || l.stems[stemIn(dir, base+".jpg")] // the latter for a.heic.jpg
	if isConverted && l.medium != format.VideoMedia || isConverted && !format.IsHEIC(name) {
		return false
	}
	if l.dirs[dir] {
		return true
	}
	for root := range l.classRoots {
		below, isBelow := strings.CutPrefix(dir, root)
		dirs := strings.Split(below, "/")
		if !isBelow || below == "" {
			continue
		}
		if slices.Contains(l.classes, dirs[0]) {
			dirs = dirs[1:]
		} else if splitname.IsHeldOut(dirs[0]) {
			continue
		}
		if !slices.ContainsFunc(dirs, originalsDirPattern().MatchString) {
			return true
		}
	}
	return false
}

// doubtHiddenClasses records a doubt if a directory of samples lies beside the classes of d, but is skipped because its
// name begins with an underscore. Omitting a class changes the labels of the others.
func (s *search) doubtHiddenClasses(d *Found, f *format.Format) {
	medium := format.MainMediaType(d.Files)
	if medium == nil { // the images were recognized by their contents
		return
	}
	hidden := source.Filter(s.hidden, func(file *source.File) bool { return medium.Matches(file.Name) && s.findClutter(file).Kind == "" })
	if len(hidden) == 0 {
		return
	}
	roots, classes, areFlat := map[string]bool{}, map[string]bool{}, true
	record := func(below string) {
		class, rest, _ := strings.Cut(below, "/")
		classes[class], areFlat = true, areFlat && !strings.Contains(rest, "/")
	}
	for _, file := range f.RowFiles(d.Files) {
		if below := file.Below(); strings.Contains(below, "/") {
			roots[classParent(file)] = true
			record(below)
		}
	}
	hasEveryClass := len(classes) == len(d.Classes)
	var omitted []string
	var first string
	for _, root := range slices.Sorted(maps.Keys(roots)) {
		for _, file := range filelist.WithPrefix(hidden, root+"_") {
			below := file.Name[len(root):]
			if class, _, isDir := strings.Cut(below, "/"); isDir && class != "_temporary" { // Spark's unfinished output
				omitted, first = append(omitted, file.Name), cmp.Or(first, class)
				record(below)
			}
		}
	}
	if omitted == nil {
		return
	}
	advice := "if it is a class, remove the underscore from its name in every split"
	if strings.Trim(first, "_") == "" {
		advice = "if it is a class, give it a name that begins with a letter in every split"
	}
	const maxListedClasses = 50
	names := slices.Sorted(maps.Keys(classes))
	isListable := len(names) <= maxListedClasses && !strings.ContainsAny(strings.Join(names, ""), `{},*?[\'`)
	if len(roots) == 1 && hasEveryClass && areFlat && isListable {
		root := slices.Collect(maps.Keys(roots))[0]
		advice += fmt.Sprintf(", or list the classes, as in '%s{%s}', the same for every split", root, strings.Join(names, ","))
	}
	s.doubt(note.Doubt{
		Cause: fmt.Sprintf("%s: the directory %q lies beside the classes, but is skipped because its name begins with an underscore, "+
			"which changes the other labels", s.path, first),
		Files: omitted, Advice: advice, AreOmitted: true,
	})
}
