//go:build !nocloud

package azure

import (
	"cmp"
	"context"
	"encoding/xml"
	"net/http"
	"net/url"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// azureListing is the XML response to a List Blobs request. NextMarker may be set even if the page has no blobs.
type azureListing struct {
	XMLName xml.Name `xml:"EnumerationResults"`
	Blobs   []struct {
		Name     azureListedName
		Size     *int64 `xml:"Properties>Content-Length"`
		ETag     string `xml:"Properties>Etag"` // unquoted, unlike the ETag header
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
	Containers *struct{} // set only if the response lists an account instead of a container
}

// azureListedName is a blob name or prefix in a listing. Azure percent-encodes names that contain characters invalid
// in XML.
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

func (s *azureStore) Page(ctx context.Context, container, prefix, delimiter, marker string) (remote.Page, error) {
	query := url.Values{"restype": {"container"}, "comp": {"list"}, "include": {"metadata"}}
	for name, value := range map[string]string{"prefix": prefix, "delimiter": delimiter, "marker": marker} {
		if value != "" {
			query.Set(name, value)
		}
	}
	resp, err := s.call(ctx, azureCall{method: http.MethodGet, container: container, query: query})
	if err != nil {
		return remote.Page{}, err
	}
	body, err := remote.ReadBody(ctx, resp)
	if err != nil {
		return remote.Page{}, err
	}
	return parseAzureListing(body)
}

func parseAzureListing(body []byte) (remote.Page, error) {
	var listed azureListing
	if xml.Unmarshal(body, &listed) != nil || listed.Containers != nil {
		return remote.Page{}, remote.InvalidListingError("the endpoint")
	}
	p := remote.Page{Next: listed.NextMarker}
	for _, blob := range listed.Blobs {
		if blob.Type == "directory" {
			continue
		}
		if blob.Name == "" || blob.Size == nil || *blob.Size < 0 {
			return remote.Page{}, remote.InvalidListingError("the endpoint")
		}
		metadata := func(name string) string {
			for _, entry := range blob.Metadata.Entries {
				if strings.EqualFold(entry.XMLName.Local, name) {
					return entry.Value
				}
			}
			return ""
		}
		if !isAzureFolder(*blob.Size, metadata) {
			tag := cmp.Or(strings.Trim(blob.ETag, `"`), blob.Modified)
			p.Objects = append(p.Objects, remote.Object{Key: string(blob.Name), Size: *blob.Size, Tag: tag})
		}
	}
	for _, prefix := range listed.Prefixes {
		p.Dirs = append(p.Dirs, string(prefix))
	}
	return p, nil
}
