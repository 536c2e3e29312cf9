package csv

import (
	"fmt"
	"strings"
	"testing"
)

// TestDoubtsAndTheirAdvice checks that each file is refused with advice, and that following it gives the right values.
func TestDoubtsAndTheirAdvice(t *testing.T) {
	for _, c := range []struct{ text, advice, want string }{
		{"ok\tSee you\nbad\tBuy\nok\tBye\nok\tHi\n", "header=none", `f0["ok" "bad" "ok" "ok"] f1["See you" "Buy" "Bye" "Hi"]`},
		{"1,2,3\n5,0,1\n8,2,2\n", "header=none", `f0[1 5 8] f1[2 0 2] f2[3 1 2]`},
		{"1,2,3\n5,0,1\n8,2,2\n", "header=0", `1[5 8] 2[0 2] 3[1 2]`},
		{"AX,4,900\nBY,5,950\nCZ,3,870\n", "header=none", `f0["AX" "BY" "CZ"] f1[4 5 3] f2[900 950 870]`},
		{"t,v\ns,m\n1,2\n3,4\n", "skiprows=[1]", `t[1 3] v[2 4]`},
		{"town,year,share\n,,-\nUlm,2020,0.5\nRom,2021,0.25\n", "skiprows=[1]", `town["Ulm" "Rom"] year[2020 2021] share[0.5 0.25]`},
		{"town;mass\n;kg\nUlm;7\n", "skiprows=[1]", `town["Ulm"] mass[7]`},
		{"Run 5\n\nt,v,w\nseconds,volts,watts\n1,2,3\n4,5,6\n", "skiprows=[0,1,3]", `t[1 4] v[2 5] w[3 6]`},
		{"Price,Open,Low\nTicker,AB,AB\nDate,,\n2024-01-02,5,4\n2024-01-03,7,6\n", "skiprows=[1,2]",
			`Price["2024-01-02" "2024-01-03"] Open[5 7] Low[4 6]`},
		{",n,n\n,min,max\ncity,,\nUlm,1,2\nRom,3,4\n", "skiprows=[1,2]", `f0["Ulm" "Rom"] n[1 3] n.1[2 4]`},
		{",n,n\nyear,2020,2021\ncity,,\nUlm,1,2\nRom,3,4\n", "skiprows=[1,2]", `f0["Ulm" "Rom"] n[1 3] n.1[2 4]`},
		{",a,a\n,x,y\n0,p,q\n1,r,s\n", "skiprows=[1]", `f0[0 1] a["p" "r"] a.1["q" "s"]`},
		{"en,de\ndog,Hund\nen,de\n", "header=0", `en["dog" "en"] de["Hund" "de"]`},
		{"k,n\na,11\nb,20\nTotal,31\n", "skipfooter=1", `k["a" "b"] n[11 20]`},
		{"k,n\na,11\nb,20\nTotal,31\n", "skipfooter=0", `k["a" "b" "Total"] n[11 20 31]`},
		{"k,n\na,11\nb,20\nSubtotal,31\nc,7\nSubtotal,7\nTotal,38\n", "skipfooter=1", `k["a" "b" "Subtotal" "c" "Subtotal"] n[11 20 31 7 7]`},
		{"k;n\na;1,5\nb;2,25\nSumme;3,75", "skipfooter=1", `k["a" "b"] n[1.5 2.25]`},
		{"id,n,mean\n1,10,0.5\n2,30,0.7\nAll,40,0.65\n", "skipfooter=1", `id[1 2] n[10 30] mean[0.5 0.7]`},
		{"k,n\na,33.3\nb,33.3\nc,33.3\nTotal,100.0\n", "skipfooter=1", `k["a" "b" "c"] n[33.3 33.3 33.3]`},
		{"n,t\n1,\"a\n2,\"b\n", "quoting=none", `n[1 2] t["\"a" "\"b"]`},
		{"n,t\n0,\"a \"\"b\"\"\"\n1,\"a \\\"b\\\" c\"\n", "quoting=minimal", `n[0 1] t["a \"b\"" "\"a \\\"b\\\" c\""]`},
		{"In\tO\nUlm\tLOC\n\nGo\tO\n\nRun\tO\nnow\tO\n", "skip_blank_lines=true header=none", `f0["In" "Ulm" "Go" "Run" "now"] f1["O" "LOC" "O" "O" "O"]`},
	} {
		if columns, said := readCSVText(t, c.text, ""); columns != nil || !strings.Contains(said, strings.Fields(c.advice)[0]) {
			t.Errorf("%q: got %s (%s), want an error that advises %s", c.text, formatColumns(columns, 0), said, c.advice)
		}
		if columns, said := readCSVText(t, c.text, c.advice); formatColumns(columns, 0) != c.want {
			t.Errorf("%q with %s: got %s (%s), want %s", c.text, c.advice, formatColumns(columns, 0), said, c.want)
		}
	}
}

func TestStructureIsRecognized(t *testing.T) {
	for text, want := range map[string]string{
		"5.5,oak\n4.5,oak\n6.5,elm\n":                  `f0[5.5 4.5 6.5] f1["oak" "oak" "elm"]`,
		"1|Ann|30\n2|Bo|41\n3|Cy|25\n":                 `f0[1 2 3] f1["Ann" "Bo" "Cy"] f2[30 41 25]`,
		"a,b\n1,x\n2,y\na,b\n3,z\n":                    `a[1 2 3] b["x" "y" "z"]`,
		"a,b\r\n1,x\r\n2,y\r\n\ufeffa,b\r\n3,z":        `a[1 2 3] b["x" "y" "z"]`,
		"1::8::5\n1::9::3\n":                           `f0[1 1] f1[8 9] f2[5 3]`,
		"4::Up: 2, The::A|B\r\n9::It, The::C|D":        `f0[4 9] f1["Up: 2, The" "It, The"] f2["A|B" "C|D"]`,
		"id::tag\n1::\"a\" b\n::\n2::\n":               `id[1 2] tag["\"a\" b" null]`,
		"name,n\nstd::map,1\nstd::set,2\n":             `name["std::map" "std::set"] n[1 2]`,
		"land,2000,2010\nPE,1500,1700\nML,2500,3000\n": `land["PE" "ML"] 2000[1500 2500] 2010[1700 3000]`,
		"land,2020\nPE,5\nML,7\n":                      `land["PE" "ML"] 2020[5 7]`,
		"probe,400,450\np,0.1,0.3\nq,0.2,0.1\n":        `probe["p" "q"] 400[0.1 0.2] 450[0.3 0.1]`,
		"id,0.1,0.9\np,0.2,0.8\nq,0.3,0.7\n":           `id["p" "q"] 0.1[0.2 0.3] 0.9[0.8 0.7]`,
		"1,2\nx,y\nz,w\n":                              `1["x" "z"] 2["y" "w"]`,
		"0,1\n5,6\n0,1\n":                              `0[5 0] 1[6 1]`,
		"word\nthe\nword\n":                            `word["the" "word"]`,
		"firm,n\nShell,30\nBP,20\nTotal,25\n":          `firm["Shell" "BP" "Total"] n[30 20 25]`,
		"firm,rank,n\nEni,1,9\nBP,2,8\nTotal,3,7\n":    `firm["Eni" "BP" "Total"] rank[1 2 3] n[9 8 7]`,
		"who,a,b\nAl,sick,sick\nBo,1,2\nCy,3,4\n":      `who["Al" "Bo" "Cy"] a["sick" "1" "3"] b["sick" "2" "4"]`,
		"item,size\nhat,L\nshoe,42\nboot,44\n":         `item["hat" "shoe" "boot"] size["L" "42" "44"]`,
		"who,a,b\nAl,,\nBo,1,2\nCy,3,4\n":              `who["Al" "Bo" "Cy"] a[null 1 3] b[null 2 4]`,
		",n\n,5\na,6\nb,7\n":                           `n[5 6 7] f0[null "a" "b"]`,
		"k\tv\na\tx\nb\ty\n\nc\tx\n\nd\tz\n":           `k["a" "b" "c" "d"] v["x" "y" "x" "z"]`,
	} {
		if columns, said := readCSVText(t, text, ""); formatColumns(columns, 0) != want {
			t.Errorf("%q: got %s (%s), want %s", text, formatColumns(columns, 0), said, want)
		}
	}
}

// The rows of a long file take the fast path.
func TestLateHeaderAndTotal(t *testing.T) {
	const count = 100_000
	part := "key,n\n" + strings.Repeat("k,2\n", count)
	if columns, said := readCSVText(t, part+part, ""); len(columns) != 2 || columns[1].Rows != 2*count || columns[1].String() != "int64" {
		t.Errorf("got the columns %v (%s), want %d rows of integers", columns, said, 2*count)
	}
	if _, said := readCSVText(t, fmt.Sprint(part, "Total,", 2*count), ""); !strings.Contains(said, "skipfooter=1") {
		t.Errorf("got %q, want an error about the total", said)
	}
}

func TestLooksLikeTable(t *testing.T) {
	for text, want := range map[string]bool{
		"k,title\na,\"Road, The\"\nb,Thaw\n": true,
		"0.5, 1.25, 3\n0.7, 1.5, 4\n":        true,
		"1::2::3\n4::5::6\n":                 true,
		"Well, yes.\nOh, no.\n":              false,
		"[1, 2, 3]\n[4, 5, 6]\n":             false,
		"f(1, 2, 3)\nf(4, 5, 6)\n":           false,
		"std::map\nstd::set\n":               false,
		"One.<|end|>\nTwo.<|end|>\n":         false,
	} {
		if got := looksLikeTable([]byte(text)); got != want {
			t.Errorf("looksLikeTable(%q) = %v, want %v", text, got, want)
		}
	}
}
