# Translates PTX to C++, line by line:
#
#	awk -v suffix=_bf16 -f ptx.awk bfloat16.ptx bfloat16.ptx src/*.cuh
#
# It changes only the syntax, and ptx.hpp says what each instruction does. So
# "mul.wide.s32 %rd2, %r1, 4;" becomes "rd2 = op_mul_wide<::s32>(r1, 4);", and the
# compiler refuses an instruction that the header lacks. It reads the PTX twice,
# first to find the kernels that have barriers. Of the other files, it takes only the
# KERNEL and USES lines, which kernel.hpp describes. The kernels' names end with suffix.

function operand(text) {
	if (text ~ /^%[a-z]+\.[xyz]$/) return "thread." substr(text, 2)
	if (text ~ /^0[fd]/) return "0x" substr(text, 3) # the bits of a float or double
	if (match(text, /_param_[0-9]+/)) return "thread.launch->parameters[" substr(text, RSTART + 7, RLENGTH - 7) "]"
	gsub(/\[|\]|[%${}]/, "", text)
	return text
}

# operands returns a list of the fields from first to last, or to the end.
function operands(first, last,    i, list) {
	list = operand($first)
	for (i = first + 1; i <= (last ? last : NF); i++) list = list ", " operand($i)
	return list
}

# callee returns the function of an instruction, with its types as the arguments of a template.
function callee(instruction,    parts, n, i, name, types) {
	n = split(instruction, parts, ".")
	for (i = 1; i <= n; i++) {
		if (parts[i] ~ /^([bfsu][0-9]+|pred)$/) types = types ", ::" parts[i] # a register may be named f32 too
		else if (parts[i] !~ /^v[24]$/) name = name "_" parts[i]
	}
	return "op" name "<" substr(types, 3) ">"
}

function statement() {
	if ($1 == "ret") return has_barrier[entry] ? "co_return" : "return"
	if ($1 == "bar.sync") return "co_await std::suspend_always()"
	if ($1 == "bra" || $1 == "bra.uni") return "goto " operand($2)
	if ($1 == "mov.b64" && $2 ~ /^[{]/) return "split_halves(" operands(2) ")"
	if ($1 == "mov.b64" && $3 ~ /^[{]/) return operand($2) " = join_halves(" operands(3) ")"
	if ($1 ~ /^(st|atom)\./) return callee($1) "(thread, " operands(2) ")"
	if ($1 ~ /^ld\.(global|shared)/) return callee($1) "(thread, " operand($NF) ", " operands(2, NF - 1) ")"
	return operand($2) " = " callee($1) "(" operands(3) ")"
}

# registers returns the declaration of "%temp", or that of r0 to r3 for "%r<4>".
function registers(text,    parts, i, list) {
	if (split(operand(text), parts, /[<>]/) == 1) return "reg " parts[1] " = garbage;"
	for (i = 0; i < parts[2] + 0; i++) list = list registers(parts[1] i)
	return list
}

BEGIN { print "#include \"ptx.hpp\"" }

FNR == 1 { file++ }

$2 == ".entry" {
	entry = substr($3, 1, length($3) - 1)
	is_entry[entry] = 1
}

file == 1 {
	if ($1 == "bar.sync") has_barrier[entry] = 1
	# A variable in shared memory becomes its offset.
	if ($1 == ".shared" && split($5, parts, /[][]/)) print "static const reg " parts[1] " = declare_shared(" parts[2] ");"
	next
}

# Each line gives one line, so the compiler's errors name the right place.
FNR == 1 { print "#line 1 \"" FILENAME "\"" }

file > 2 {
	if (match($0, /^KERNEL\([a-z0-9_]+/)) {
		entry = substr($0, 8, RLENGTH - 7) suffix
		sub(/\([a-z0-9_]+/, "(" entry)
	}
	print (/^(KERNEL|USES)\(/ && entry in is_entry ? $0 : "")
	next
}

{
	sub(/\/\/.*/, "")
	gsub(/[,;]/, " ")
}

$1 ~ /^@/ {
	printf "if (%s) ", operand(substr($1, 2))
	sub(/@[^ \t]+/, "")
}

{
	if (NF == 0 || $1 ~ /^\.(version|target|address_size|param|pragma|maxntid|shared)$/) print ""
	else if ($2 == ".entry" && has_barrier[entry]) print "static Fiber entry_" $3 "Thread thread"
	else if ($2 == ".entry") print "static void entry_" $3 "const Thread &thread"
	else if (NF == 1 && $1 ~ /^[){}]$/) print $1
	else if ($1 == ".reg") print registers($3)
	else if (NF == 1 && $1 ~ /:$/) print operand($1) ";"
	else print statement() ";"
}
