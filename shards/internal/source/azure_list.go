//go:build !nocloud

package source

import (
	"cmp"
	"context"
	"encoding/xml"
	"net/http"
	"net/url"
	"strings"
)

// azureListing is the answer to List Blobs. It may have no blobs, and still a marker.
type azureListing struct {
	XMLName xml.Name `xml:"EnumerationResults"`
	Blobs   []struct {
		Name     azureListedName
		Size     *int64 `xml:"Properties>Content-Length"`
		ETag     string `xml:"Properties>Etag"` // without the quotes that a header has
		Modified string `xml:"Properties>Last-Modified"`
		Type     string `xml:"Properties>ResourceType"`
		Metadata struct {
			Entries []struct {
				XMLName xml.Name
				Value   string `xml:",chardata"`
			} `xml:",any"`
		}
	} `xml:"Blobs>Blob"`
	Prefixes   []azureListedName `xml:"Blobs>BlobPrefix>Name"`
	NextMarker string
	Containers *struct{} // only in the listing of an account
}

// azureListedName is a name in a listing. Azure escapes it if it has characters that XML forbids.
type azureListedName string

func (n *azureListedName) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	var name struct {
		Text    string `xml:",chardata"`
		Encoded bool   `xml:",attr"`
	}
	err := d.DecodeElement(&name, &start)
	if err == nil && name.Encoded {
		name.Text, err = url.QueryUnescape(name.Text)
	}
	*n = azureListedName(name.Text)
	return err
}

func (s *azureStore) page(ctx context.Context, container, prefix, delimiter, marker string) (page, error) {
	query := url.Values{"restype": {"container"}, "comp": {"list"}, "include": {"metadata"}}
	for name, value := range map[string]string{"prefix": prefix, "delimiter": delimiter, "marker": marker} {
		if value != "" {
			query.Set(name, value)
		}
	}
	resp, err := s.call(ctx, azureCall{method: http.MethodGet, container: container, query: query})
	if err != nil {
		return page{}, err
	}
	body, err := readAnswer(ctx, resp)
	if err != nil {
		return page{}, err
	}
	return parseAzureListing(body)
}

func parseAzureListing(body []byte) (page, error) {
	var listed azureListing
	if xml.Unmarshal(body, &listed) != nil || listed.Containers != nil {
		return page{}, noListing("the endpoint")
	}
	p := page{next: listed.NextMarker}
	for _, blob := range listed.Blobs {
		if blob.Type == "directory" {
			continue
		}
		if blob.Name == "" || blob.Size == nil || *blob.Size < 0 {
			return page{}, noListing("the endpoint")
		}
		isFolder := ""
		for _, entry := range blob.Metadata.Entries {
			if strings.EqualFold(entry.XMLName.Local, "hdi_isfolder") {
				isFolder = entry.Value
			}
		}
		if !isAzureFolder(isFolder, *blob.Size) {
			tag := cmp.Or(strings.Trim(blob.ETag, `"`), blob.Modified)
			p.objects = append(p.objects, object{key: string(blob.Name), size: *blob.Size, tag: tag})
		}
	}
	for _, prefix := range listed.Prefixes {
		p.dirs = append(p.dirs, string(prefix))
	}
	return p, nil
}
