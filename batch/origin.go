package batch

// Origin locates a document in the stored data.
type Origin struct {
	// Source is the number of the data set in a mixture or concatenation, as in Batch.Sources, or 0
	// if there is none. SourceName is its name, if the mixture has names.
	Source     int
	SourceName string

	// File is an absolute path, or a URL without credentials and signatures. It is "" for the
	// program's own data, whose Row is the number that its Read has got.
	File string
	// Row counts from 0 in the file. Rows that were filtered or skipped as bad count too.
	// Headers, and blank lines of JSON and CSV, aren't rows. In a tar archive, Row counts samples. In
	// a folder of images, audio or video, File is the row's own file, or archive.zip/member, and Row is 0.
	Row int

	// Candidates is set if the transform of a stream hasn't said which of its rows has made the
	// document. It has the origins of all rows in that call. File is then "", and Row is -1.
	// Documents share the slice, so the caller must not change it.
	Candidates []Origin
}
