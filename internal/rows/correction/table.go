package correction

// The table of all corrections. A reason that contains verbs such as %s is completed with [Correction.With].
var (
	// Corrections of the selection of files.
	ClutterFiles      = Correction{V12, "clutter such as %s is no longer read"}
	ForeignFiles      = Correction{V12, "%s belongs to %s, and is no longer read"}
	EmptyObject       = Correction{V12, "an empty object no longer hides the files in the folder %s"}
	DeletedTableFiles = Correction{V12, "the files that a table's log lists as deleted or uncommitted are no longer read"}
	RawText           = Correction{V12, "a text file with the extension .raw is no longer read as audio"}
	SpecialTokens     = Correction{V12, "text with special tokens is no longer read as a table"}
	ZipAsDirectory    = Correction{V12, "a zip archive now has the same files, splits and class numbers as its unpacked directory"}
	CardSettings      = Correction{V12, "the settings in the dataset card, such as sep and column_names, are now applied"}
	SampleSubmission  = Correction{V13, "a sample submission is no longer read instead of the data"}
	StrayFile         = Correction{V13, "a stray file beside the classes is no longer a row"}

	// Corrections of splits and classes.
	ArraySplits          = Correction{V12, "arrays such as x_train and x_test in an .npz file are now splits, instead of columns of the same rows"}
	UnassignedTableFiles = Correction{V12, `the split "all" now includes a table's files that belong to no split`}
	KeywordsInNames      = Correction{V12, "split keywords in the names of classes and samples no longer select files"}
	CompoundSplits       = Correction{V12, "names such as trainset and testset now denote splits"}
	SplitBesideClasses   = Correction{V12, "a directory such as val/cat beside cat is now a split, and the other directories are the training split"}
	EveryFileClasses     = Correction{V12, `the split "*" now has the same classes and labels as the other ways to open these files`}
	TrainingLabels       = Correction{V12, "the classes now have the labels of the training split"}
	PrefixedClasses      = Correction{V12, "a class such as test_A now has the label of train_A"}
	UnicodeClasses       = Correction{V12, "a class whose name occurs in two Unicode forms now has one label"}
	ClutterClasses       = Correction{V12, "clutter such as %s is no longer a class of the training split"}
	WrappedSplit         = Correction{V13, "the only directory of a split, such as val/images, is no class if training lacks it"}
	PatternClasses       = Correction{V13, "a pattern now has the same classes as its directory"}
	SplitMetadata        = Correction{V13, "a split now gets its rows from the metadata file that lists its samples"}

	// Corrections of the contents of files.
	TokenHeader       = Correction{V12, "the NumPy or LitGPT header of a token file is no longer read as tokens"}
	TensorShapes      = Correction{V12, "tensors with a declared shape now have that shape, instead of being flat lists"}
	PartitionTypes    = Correction{V12, "a partition column now keeps its leading zeros, or has its declared type"}
	UnicodeCaptions   = Correction{V12, "captions whose names are in another Unicode form are now paired with their samples"}
	MissingClips      = Correction{V12, "rows whose clip or mask is missing are now skipped"}
	TarLinks          = Correction{V12, "links in a tar archive are now read"}
	ConcatenatedTars  = Correction{V12, "concatenated tar archives are now read to their end"}
	SparseTarFiles    = Correction{V12, "sparse files in a tar archive are now read"}
	TarClutter        = Correction{V12, "clutter in a tar archive, such as Thumbs.db or README.txt, is no longer read"}
	CSVSpaces         = Correction{V12, "a text file with a space after its separators is now read as a table"}
	CSVDoubleColon    = Correction{V12, `the separator "::" is now recognized`}
	CSVFirstRow       = Correction{V12, "the first row of a CSV file without a header is now read as data"}
	CSVRepeatedHeader = Correction{V12, "a repeated header in a CSV file is no longer read as data"}
	CSVColumnName     = Correction{V12, "a CSV column that was called %q is now called %q"}
	CSVPaddedIDs      = Correction{V12, "a CSV column of zero-padded IDs such as 007 is now text"}
	CSVDecimalCommas  = Correction{V12, "a column with decimal commas between tabs now contains numbers"}
	CSVHashCodes      = Correction{V12, "CSV cells such as 12.0 and True now have the hash codes of 12 and true"}
	CSVCategories     = Correction{V12, "CSV cells such as 12.0 and True now have the categories of 12 and true"}
	CSVFillHashCodes  = Correction{V12, "in a CSV column, fill values such as 12.0 and True now have the hash codes of 12 and true"}

	// Corrections of columns.
	TrainingCodes       = Correction{V12, "the categories now have the codes of the training split"}
	TrainingTypes       = Correction{V12, "a column now has the type or time unit that it has in the training split"}
	TrainingMatrixOrder = Correction{V12, "the columns of a matrix now have the order of the training split"}
	SparedList          = Correction{V12, `the lists in column "%s" have a fixed length, and are no longer truncated`}

	// Corrections of the operations of a pipeline.
	FirstSourceMatrixOrder = Correction{V12, "the columns of a matrix now have the order of the first source"}
	PackedPadding          = Correction{V12, "packing now leaves out padding, and separates the sequences within a stored row"}
	SmallWeight            = Correction{V12, "a small weight of a mixture was rounded by more than 1%, and now gets its share"}
	SplitFirst             = Correction{V12, "it was split after an operation that can repeat rows, and is now split first"}
	MaskFollowsImage       = Correction{V12, "a mask without its own options is now resized, cropped and flipped with its image"}
	MaskLabels             = Correction{V12, "a column of segmentation masks is now read as labels instead of colors"}
)
