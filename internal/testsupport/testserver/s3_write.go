package testserver

import (
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"strconv"
)

// SetReadOnly controls whether the bucket rejects all writes with status 403.
func (b *Bucket) SetReadOnly(readOnly bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.readOnly = readOnly
}

// SetCapacity limits the total size of the bucket's objects and uploaded parts. Writes that would exceed the limit
// fail with status 507. Zero means no limit.
func (b *Bucket) SetCapacity(bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.capacity = bytes
}

// Uploads returns the number of multipart uploads that are neither completed nor aborted.
func (b *Bucket) Uploads() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.uploads)
}

// serveWrite handles PUT, POST and DELETE requests for the object with the given key.
func (b *Bucket) serveWrite(w http.ResponseWriter, r *http.Request, key string) {
	content, err := io.ReadAll(r.Body)
	if err != nil {
		writeError(w, http.StatusBadRequest, "IncompleteBody")
		return
	}
	status, code, response := b.applyWrite(w.Header(), r, key, newObject(content))
	if code != "" {
		writeError(w, status, code)
		return
	}
	w.WriteHeader(status)
	if response != "" {
		io.WriteString(w, response)
	}
}

// applyWrite atomically performs a write request. It returns the HTTP status, and either an S3 error code or the
// response body.
func (b *Bucket) applyWrite(h http.Header, r *http.Request, key string, body object) (status int, code, response string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	query := r.URL.Query()
	id, sum := query.Get("uploadId"), r.Header.Get("Content-MD5")
	switch {
	case b.readOnly:
		return http.StatusForbidden, "AccessDenied", ""
	case r.Header.Get("X-Amz-Trailer") != "": // many object stores reject trailers too
		return http.StatusBadRequest, "InvalidArgument", ""
	case sum != "" && sum != base64.StdEncoding.EncodeToString(body.md5):
		return http.StatusBadRequest, "BadDigest", ""
	case id != "" && b.uploads[id] == nil:
		return http.StatusNotFound, "NoSuchUpload", ""
	case r.Method == http.MethodDelete && id != "":
		delete(b.uploads, id)
		return http.StatusNoContent, "", ""
	case r.Method == http.MethodDelete:
		delete(b.objects, key)
		return http.StatusNoContent, "", ""
	case query.Has("uploads"):
		return http.StatusOK, "", "<InitiateMultipartUploadResult><UploadId>" + b.startUpload() + "</UploadId></InitiateMultipartUploadResult>"
	case r.Method == http.MethodPut && b.capacity > 0 && b.usedBytes()+len(body.content) > b.capacity:
		return http.StatusInsufficientStorage, "InsufficientStorage", ""
	case r.Method == http.MethodPut && id != "":
		number, _ := strconv.Atoi(query.Get("partNumber"))
		if number < 1 || number > 10_000 {
			return http.StatusBadRequest, "InvalidArgument", ""
		}
		b.uploads[id][number] = body
		h.Set("ETag", body.etag())
		return http.StatusOK, "", ""
	case id != "":
		var ok bool
		if body, ok = assembleParts(b.uploads[id], body.content); !ok {
			return http.StatusBadRequest, "InvalidPart", ""
		}
		response = "<CompleteMultipartUploadResult><ETag>" + body.etag() + "</ETag></CompleteMultipartUploadResult>"
	case r.Method != http.MethodPut:
		return http.StatusMethodNotAllowed, "MethodNotAllowed", ""
	}
	old, exists := b.objects[key]
	switch match := r.Header.Get("If-Match"); {
	case match != "" && !exists:
		return http.StatusNotFound, "NoSuchKey", ""
	case match != "" && match != old.etag(), exists && r.Header.Get("If-None-Match") == "*":
		return http.StatusPreconditionFailed, "PreconditionFailed", ""
	}
	b.set(key, body)
	delete(b.uploads, id)
	h.Set("ETag", body.etag())
	return http.StatusOK, "", response
}

// startUpload creates a multipart upload and returns its ID.
func (b *Bucket) startUpload() string {
	if b.uploads == nil {
		b.uploads = map[string]map[int]object{}
	}
	b.uploadCount++
	id := fmt.Sprint("upload", b.uploadCount)
	b.uploads[id] = map[int]object{}
	return id
}

// usedBytes returns the total size of all objects and uploaded parts.
func (b *Bucket) usedBytes() (sum int) {
	for _, o := range b.objects {
		sum += len(o.content)
	}
	for _, parts := range b.uploads {
		for _, o := range parts {
			sum += len(o.content)
		}
	}
	return sum
}

// assembleParts concatenates the parts listed in a CompleteMultipartUpload request body. ok is false if the request
// is malformed, or a part is missing or has the wrong ETag.
func assembleParts(parts map[int]object, request []byte) (whole object, ok bool) {
	var list struct {
		Part []struct {
			PartNumber int
			ETag       string
		}
	}
	if xml.Unmarshal(request, &list) != nil {
		return object{}, false
	}
	var content []byte
	for _, p := range list.Part {
		part, ok := parts[p.PartNumber]
		if !ok || part.etag() != p.ETag {
			return object{}, false
		}
		content = append(content, part.content...)
	}
	return newObject(content), true
}
