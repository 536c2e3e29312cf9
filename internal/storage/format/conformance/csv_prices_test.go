package conformance_test

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
)

// priceColumnWarnings reads a CSV file whose "price" column contains values, and returns the resulting warnings.
func priceColumnWarnings(t *testing.T, values ...string) string {
	text := "n,price\n1,\"" + strings.Join(values, "\"\n1,\"") + "\"\n"
	_, said := formattest.Case{Files: []string{"a.csv", text}}.Read(t)
	return said
}

func TestCSVWarnsAboutCurrencyValues(t *testing.T) {
	for _, price := range []string{
		"$-42.5", "-$42.5", "$ -42.5", "- $42.5", "$+42", "$(42.50)", "($42.50)", "$ (1,042.50)", "$42.50-", "−$42", "–$42", "$.75",
		"-42,50 €", "42,50- €", "(42,50 €)", "1 042,50 €", "42,- €", "CHF 1'042.50", "₹1,23,456", "US$42", "R$ -42,50", "42.50 USD", "42 kr",
		"(5%)", "-5 %", "$ -",
	} {
		if said := priceColumnWarnings(t, price, price); !strings.Contains(said, `column "price"`) || !strings.Contains(said, "plain digits") {
			t.Errorf("%s: got %q, want a warning that recommends plain digits", price, said)
		}
	}
	if said := priceColumnWarnings(t, "free", "$12.5", "$17.25", "$0.75"); !strings.Contains(said, `line 3: column "price": value "$12.5"`) {
		t.Errorf("a word among prices: got %q", said)
	}
	for _, words := range [][]string{{"$5", "five", "six"}, {"2024-01-02", "2024-01-03"}, {"USD", "EUR"}, {"$", "$$"}, {"A-1", "B-2"}, {"18-24", "65+"}} {
		if said := priceColumnWarnings(t, words...); said != "" {
			t.Errorf("%q: got %q, want no warning", words, said)
		}
	}
}
