package batch

// Origin identifies where a document, that is, one input row before any packing, is stored.
type Origin struct {
	// Source is the index of the dataset in a mixture or concatenation, as in Batch.Sources, or 0
	// if there is none. SourceName is its name, if the mixture has names.
	Source     int
	SourceName string

	// File is an absolute path, or a URL with credentials and signatures removed. In a directory of
	// images, audio or video, it is the row's own file, or archive.zip/member.
	// For a custom dataset, File is "".
	File string
	// Row is the zero-based row index in File. The count includes rows that were filtered out or skipped
	// as bad, but not headers or blank lines in JSON and CSV.
	//
	// In a tar archive, Row counts samples. In a directory of images, audio or video, it is 0.
	// For a custom dataset, it is the index that was passed to Read.
	Row int

	// Candidates is set if a stream's transform did not report which input row produced the document.
	// It lists the origins of all input rows of that call. File is then "", and Row is -1.
	// Documents share the slice, so the caller must not change it.
	Candidates []Origin
}
