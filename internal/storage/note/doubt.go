package note

// A Doubt is a reason to believe that the selected files are not the dataset that the user means. For example, shards
// are missing, a file is a copy of another, or test data lies among the training data. It is never about the
// corrupt contents of a file. format.Choice decides whether a doubt is an error.
type Doubt struct {
	Cause string   // what is wrong, as a clause that begins with the path that it concerns
	Files []string // the files in question, of which the error names a few
	// Advice says how to get the right rows, other than by reading exactly the selected files. If MayBeHeldOut is
	// set, it says how to read the training files alone.
	Advice string
	// Effect says what Options.Split "*" does, if that is not obvious. It is a clause that can follow "which".
	Effect       string
	MayBeHeldOut bool // whether the selected files may mix training data with validation or test data
	InArchive    bool // whether the files are members of an archive, so that naming the archive settles nothing
	AreOmitted   bool // whether Files are left out, so that reading exactly the selected files does without them
}
