package folder

import (
	"fmt"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// AdviceForUnread returns the advice for files that are left out beside those that are read, or "" if it is enough to
// open them separately.
func AdviceForUnread(unread, read []source.File) string {
	var advice []string
	if format.HasHEIC(unread) {
		advice = append(advice, format.HEICAdvice)
		if format.MainMediaType(read) == format.VideoMedia {
			advice = append(advice, "the rows are the videos, which may belong to Live Photos, so move those out too")
		}
	}
	isRareImage := func(f source.File) bool { return slices.Contains(format.PillowExts, format.Ext(f.Name)) }
	if i := slices.IndexFunc(unread, isRareImage); i >= 0 && len(read) > 0 && format.MainMediaType(read) == format.ImageMedia {
		advice = append(advice, fmt.Sprintf("%s images are read together with JPEG or PNG images only if a metadata.csv lists them all, "+
			"so add one, or convert them to PNG and move the originals out", format.Ext(unread[i].Name)))
	}
	if caption := findCaptionInOtherForm(unread, read); caption != "" {
		advice = append(advice, fmt.Sprintf("the caption %s is not paired, because its name and its sample's are in different Unicode forms, "+
			"as after copying from a Mac, so rename all files to one form, such as NFC", caption))
	}
	return strings.Join(advice, "; ")
}

// findCaptionInOtherForm returns an unread caption file whose name matches a sample's only after Unicode normalization,
// or "" if there is none.
func findCaptionInOtherForm(unread, samples []source.File) string {
	byStem := map[string]string{}
	for _, f := range format.FilterByName(unread, format.IsCaption) {
		byStem[norm.NFC.String(format.TrimExt(f.Name))] = f.Name
	}
	if len(byStem) == 0 {
		return ""
	}
	for _, f := range format.FilterByName(samples, format.MemoizeByExt(format.IsMediaFile)) {
		for _, stem := range []string{format.TrimExt(f.Name), f.Name} {
			if caption := byStem[norm.NFC.String(stem)]; caption != "" && format.TrimExt(caption) != stem {
				return caption
			}
		}
	}
	return ""
}
