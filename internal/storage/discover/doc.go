// Package discover resolves a dataset path to its files, in row order, and detects their format. It reads
// listings, small metadata files and the first bytes of data files. Of the rows, it reads only the columns split
// and file_name (columns.go). The rules are documented for users in docs/formats/files.md.
//
// The package uses these terms:
//
//   - A dataset card is a Hugging Face README.md. Its YAML header may declare configs, which are named subsets.
//   - A split keyword is a word such as "train", "val" or "test" in a file or directory name.
//   - A manifest is an index.json that lists the shards in a directory. An index is a file created by
//     shardfeed index.
//   - A snapshot records the files that a search found, so that a later search selects the same files.
//
// [Find] works in these steps:
//
//  1. It lists the path with package source (search.go). A snapshot, if given, restricts the listing
//     (snapshot.go). Uploaded shards are kept only if a manifest lists them (uploads.go, listed.go). If the
//     path refers to an index, Find returns that index.
//  2. It selects a config, if the dataset card has several (card.go).
//  3. It groups the files into splits, using the card or the file names, and selects the requested splits
//     (layout.go, splits.go).
//  4. If all selected files are local Arrow files, they become Found.Shards, which package mapped opens
//     in place (arrow.go). Otherwise package format/all detects the format, and package cache decodes
//     the files.
//  5. It validates the result, for example against the log of a Delta table (tables.go), and finds the
//     classes of an image folder (classes.go).
//  6. If the files are zip archives, it repeats steps 3 to 5 for their members, and passes that selection to the
//     reader as Found.Members (archives.go, members.go). The result is cached (archives_cache.go).
//
// For example, suppose that a directory contains README.md, train-0.csv, train-1.csv and test-0.csv. With
// Options.Split set to "train", Find returns the two training files and the format csv. Without a split, it
// returns a [SplitError], because reading all files would train on the test set.
//
// A file that looks like data is never skipped silently. It is read, belongs to another split or config, or
// is reported (unread.go), as a doubt if it is of the same kind as the data (omitted.go).
// Warnings and corrections go to Options.Notes.
//
// # Splits
//
// Splits are declared by a dataset card (card.go) or a saved DatasetDict, or else inferred from the file names
// (layout.go and splits.go). The rules follow Hugging Face datasets, with these differences:
//
//   - Files are sorted by name, not by the order of the patterns in a card.
//   - Keywords are case-insensitive, and any non-letter delimits them: Train/ and split=test/ are splits.
//   - Only data files are considered, so train.py does not create a split.
//   - The outermost directory with a keyword wins: val/train/ is in the validation split only.
//   - More layouts are recognized: training_data/{train,test}.csv, test.csv next to train/, and
//     unsupervised-00000-of-00001.csv next to similarly named training shards.
//   - A keyword inside a word counts if a sibling has another split's keyword in the same place, as in trainset
//     and testset (compound_splits.go).
//   - A keyword may be an ordinary word. blood-test.csv next to height.csv is a doubt, but news_test.csv next to
//     news_train.csv or news.csv is a split. An image directory train/ next to bus/ is a class
//     (doubtful_splits.go).
//   - val/cat/ next to cat/ is a split, and the other directories are the training split. A flat test/ next to
//     classes is a doubt (class_splits.go), and so are unread lists such as val.txt (split_lists.go).
//   - The outermost directory is the class, as in torchvision, and a dataset with one class still has labels.
//     A class that is absent from the training split does not renumber the other classes (classes.go).
//     A sample without a class among classes is skipped, or is a doubt (unlabeled.go).
//   - A metadata file above the splits gives each split its rows. A column named split that holds out rows is an
//     error if nothing else defines the requested split (columns.go).
//   - Only some reader settings in a card, such as sep, are applied (card_settings.go). .huggingface.yaml is not read.
//   - Directories whose names begin with an underscore are skipped, with a warning. Beside classes, they are a doubt.
//
// Configs that match no files are ignored, so that a partial download can be opened.
//
// # Files that may yield wrong rows
//
// Several systems leave outdated or uncommitted rows in their files, and keep a log of the files that count.
// Package tablelog finds that log, which filters the listing before splits are inferred. A log that cannot be read or
// applied is a doubt (tables.go), and so is a storage failure that may hide a log, card or marker (failures.go).
//
// foreign.go skips the metadata and chunks of another library, such as Zarr, Lance, litdata, TFDS, LeRobot or a
// tokenizer, and rejects a directory that contains nothing else. Other checks raise a doubt (doubts.go) about copies
// (copies.go), placeholders and data that DVC has not pulled (absent.go, dvc.go), unexpectedly empty files (empty.go),
// unfinished results (results.go), and missing or stale shards with names such as train-00001-of-00005 (numbering.go).
//
// # Numbered shards
//
// The check for missing and stale shards matches names as follows:
//
//   - Numbers may start at 0 or 1, and may have any number of digits. The forms 1-of-5, 1_of_5 and 1of5 are
//     all recognized.
//   - One series of files may be spread over several directories.
//   - A shard counts as missing only if the path, or the pattern in the card, would have selected it. If
//     shards 3 and 4 are absent, *.parquet is an error, but train-0000[0-2]-* isn't.
//   - An unchecked index (see index.Outdated) repeats the warnings that it has stored.
package discover
