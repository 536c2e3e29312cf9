package format

import "errors"

// ErrWorkbook is the error for a file of Excel or a similar program.
var ErrWorkbook = errors.New("the file is a spreadsheet workbook, which is not supported; " +
	"export the sheet as CSV from Excel or a similar program, and open the CSV file")

var workbookSuffixes = []string{".xlsx", ".xlsm", ".xlsb", ".xltx", ".xltm", ".xls", ".xlt", ".ods", ".ots", ".numbers"}

// HasWorkbookSuffix reports whether the named file has the extension of a spreadsheet workbook. That alone proves
// nothing, because some programs export delimited text as .xls.
func HasWorkbookSuffix(name string) bool { return HasSuffix(name, workbookSuffixes) }
